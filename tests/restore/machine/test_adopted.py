"""An adopted stack comes back from its store, and its service leads to the cluster again."""

import pytest

from haop.core.project import toml_text
from haop.restore.nodes import WRITABLE
from tests import support
from tests.restore.machine.machines import lost_stack, restore

pytestmark = pytest.mark.timeout(900)
PASSWORD = "changed-after-the-adoption"


@pytest.fixture(scope="module")
def lost():
    def change(stack):
        stack.sql(f"ALTER ROLE shop PASSWORD '{PASSWORD}'")
        stack.edit(environment={"POSTGRES_USER": "shop", "POSTGRES_PASSWORD": PASSWORD})
        stack.up()
        config = stack.project / "haop.toml"
        config.write_text(toml_text.with_key(config.read_text(), "postgres.parameters", "work_mem", "7MB"))
        stack.haop("up")

    with lost_stack(["adopt", "--first-port", str(support.free_ports(2))], change) as made:
        yield made


def application_sees(stack):
    """Write as the application does; return the number of orders, and a setting."""
    psql = ("psql", "-XAtq", f"postgresql://shop:{PASSWORD}@db/shop", "-cINSERT INTO orders DEFAULT VALUES")
    client = ("run", "--rm", "--network", stack.container.replace("-db-1", "_default"), "postgres:17")
    return stack.docker(*client, *psql, "-cSELECT count(*) FROM orders", "-cSHOW work_mem").split()


def with_older_setting(config):
    config.write_text(config.read_text().replace("7MB", "5MB"))


def test_checkout_with_an_older_configuration_gets_the_stored_one_and_can_undo(lost):
    config = f"{lost.stack.project.name}/haop.toml"
    with lost.new_folder("compose.yaml", "compose.override.yaml", config) as new:
        with_older_setting(new.folder / config)

        restore(new)
        new.up()

        assert application_sees(new) == ["1001", "7MB"]
        assert "5MB" in (new.project / ".haop/haop.toml.from-folder").read_text()
        assert (new.project / ".haop/tls/ca.key").read_text() == next(lost.saved.glob("*/.haop/tls/ca.key")).read_text()
        assert "haop restore machine --production" in new.haop("adopt", "--undo", "--yes", code=2)
        new.haop("restore", "machine", "--production", "--yes")
        new.haop("adopt", "--undo", "--yes")
        assert application_sees(new)[0] == "1002"


def test_compose_file_that_arrives_after_the_restore_has_its_password_again(lost):
    with lost.new_folder() as new:
        assert "haop adopt db; haop up" in restore(new)
        assert "1000" in new.haop("psql", "-c", "SELECT count(*) FROM orders")

        lost.copy(new, "compose.yaml")
        new.haop("adopt", "db", "--yes")
        new.haop("up")
        new.up()

        assert application_sees(new) == ["1001", "7MB"]


def test_restore_of_lost_nodes_writes_the_override_and_names_outdated_settings(lost):
    kept = [f"{lost.stack.project.name}/{name}" for name in ("haop.toml", ".env")]
    with lost.new_folder("compose.yaml", *kept, suffix="") as new:
        with_older_setting(new.folder / kept[0])
        new.repository.mkdir()

        printed = new.haop("-C", str(new.project), "restore", "cluster", "--line", "original", "--yes")
        new.up()

        assert application_sees(new) == ["1001", "5MB"]
        assert "postgres.parameters.work_mem" in printed
        assert printed.index(WRITABLE) < printed.index("clone db2")
        assert (new.project / ".haop/secrets").stat().st_mode & 0o777 == 0o700
