"""The backups are in no build context, and not in the Compose folder."""

import tomllib

import pytest

from haop.application import exposed_backups
from haop.errors import Refused
from tests import failure_points, support
from tests.releases.versions import SIXTH, released
from tests.steps.protect.stack import plain

pytestmark = pytest.mark.timeout(900)


@pytest.mark.quick
@pytest.mark.parametrize(
    ("files", "backups", "cause"),
    [
        (["repo/shop/compose.yaml"], "repo/shop/backups", "Compose"),
        (["repo/shop/compose.yaml"], "link/backups", "Compose"),
        (["repo/shop/compose.yaml"], "repo/shop-backups", None),
        (["repo/shop/compose.yaml", "repo/Dockerfile"], "repo/shop-backups", "the build context with Dockerfile"),
        (["repo/shop/compose.yaml", "repo/Dockerfile"], "backups", None),
        (["repo/shop/notes.txt"], "repo/shop/backups", None),
    ],
)
def test_new_folder_within_the_application_is_refused(tmp_path, monkeypatch, files, backups, cause):
    monkeypatch.setattr("haop.application.compose_project.configuration", lambda *_, **__: {})
    (tmp_path / "repo/shop").mkdir(parents=True)
    (tmp_path / "link").symlink_to("repo/shop")
    for name in files:
        (tmp_path / name).touch()
    arguments = (str(tmp_path / backups), tmp_path / "repo/shop/shop-ha", None)

    if cause:
        with pytest.raises(Refused, match=cause):
            exposed_backups.require_outside(*arguments)
    else:
        exposed_backups.require_outside(*arguments)


def test_commands_refuse_a_new_folder_and_change_nothing():
    with plain() as stack:
        for command in ("protect", "adopt"):
            assert "is in the Compose folder" in stack.haop(command, "db", "--backup", "./backups", "--yes", code=2)
        assert [path.name for path in stack.folder.iterdir()] == ["compose.yaml"]

        stack.protect()
        (inside := stack.folder / "backups").mkdir()
        config = stack.project / "haop.toml"
        config.write_text(config.read_text().replace(str(stack.repository), str(inside)))
        assert "is in the Compose folder" in " ".join(stack.haop("up", "--yes", code=2).split())
        assert not any(inside.iterdir())


@pytest.mark.parametrize("command", ["protect", "adopt"])
def test_existing_folder_is_an_error_and_is_moved_with_all_wal(command):
    ports = ("--first-port", str(support.free_ports(2))) if command == "adopt" else ()
    with plain() as stack:
        with released(SIXTH) as old:
            old.run(stack.folder, command, "db", "--backup", "./backups", "--yes", *ports)
        stack.haop("up", "--yes", code=3)
        started = stack.sql("SELECT pg_postmaster_start_time()")
        moved = stack.folder.with_name(f"{stack.name}-ha-backups")
        assert stack.problems(3) == ["backups-exposed"]
        before = [each["id"] for each in stack.haop("backup", "list", "--json")["backups"]]

        if command == "protect":
            failure_points.interrupt(
                ("-C", str(stack.folder), "doctor", "--fix"), "after haop.application.exposed_backups.move"
            )
            stack.write()
            assert stack.problems(3) == ["backups-exposed"]
        stack.haop("doctor", "--fix")

        assert tomllib.loads((stack.project / "haop.toml").read_text())["backup"]["repository"] == str(moved)
        assert ((stack.folder / "backups").readlink(), stack.problems(0)) == (moved, [])
        assert stack.sql("SELECT pg_postmaster_start_time()") == started
        (stack.folder / "backups").unlink()  # as `git clean` does
        orders = stack.write()
        stack.haop("restore-point", "before")
        assert {*before} <= {each["id"] for each in stack.haop("backup", "list", "--json")["backups"]}
        stack.sql("DROP TABLE orders")
        stack.haop("restore", "table", "orders", "--to-name", "before", "--yes")
        assert stack.orders() == orders
