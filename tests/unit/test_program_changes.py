"""Programs that have changed since the last `haop up` are reported: a project's folder is code."""

from pathlib import Path

from haop.core.operations import render
from haop.core.project import Project, load
from tests import support


def edited(project: Project, before: str, after: str) -> Project:
    config = project.root / "haop.toml"
    text = config.read_text()
    assert before in text
    config.write_text(text.replace(before, after, 1))
    return load(project.root)


def test_changed_program_is_reported_with_its_former_value(folder: Path) -> None:
    project = support.make_project(folder / "shop").project
    assert render.changed_programs(project) == ()
    render.remember_programs(project)
    assert render.changed_programs(project) == ()
    changed = edited(project, "[postgres.parameters]", '[postgres.parameters]\nshared_preload_libraries = "evil"')
    changed = edited(changed, "# bindir = ", 'bindir = "/tmp/bin"  # ')
    changes = render.changed_programs(changed)
    assert [line.partition("; ")[0] for line in changes] == [
        "local.bindir is /tmp/bin",
        "postgres.parameters.shared_preload_libraries is evil",
    ]
    assert all("it was not set at the last haop up (" in line for line in changes)
    render.remember_programs(changed)
    assert render.changed_programs(changed) == ()


def test_unreadable_record_reports_no_change(folder: Path) -> None:
    project = support.make_project(folder / "shop").project
    for text in ("", "[]", '{"programs": 3, "by": "x", "at": "y"}'):
        (project.dot_haop / "programs.json").write_text(text)
        assert render.changed_programs(project) == ()


def test_checksum_does_not_read_a_whole_dump(folder: Path) -> None:
    with (folder / "dump.sql").open("wb") as dump:
        dump.truncate(2**40)  # a hole: no disk is that large
    before = render._checksum(folder)
    with (folder / "dump.sql").open("ab") as dump:
        dump.truncate(2**40 + 1)
    assert render._checksum(folder) != before
