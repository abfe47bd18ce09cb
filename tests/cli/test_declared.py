"""Further databases, roles and extensions of `haop.toml`: what needs no server."""

import tomllib
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.init import InitOptions
from haop.core.project import env_file, load
from haop.diagnostics.report import configuration
from haop.model.config.spec import ClusterSpec
from haop.steps.move import configuration as moved
from tests import support
from tests.conftest import Haop

pytestmark = pytest.mark.quick

WIKI = '[[databases]]\nname = "wiki"\nowner = "wiki"\nextensions = ["citext"]\n'
REPORTS = '[[roles]]\nname = "re-ports"\n'
PASSWORDS = "export ROLE_WIKI_PASSWORD = 'one-secret'\nROLE_RE_PORTS_PASSWORD=two-secret\n"


def project(folder: Path, config: str, env: str = PASSWORDS) -> Path:
    root = support.make_project(folder / "shop").project.root
    for name, text in (("haop.toml", config), (".env", env)):
        (root / name).write_text(f"{(root / name).read_text()}\n{text}")
    return root


@pytest.mark.parametrize(
    ("config", "says"),
    [
        (WIKI + WIKI, "databases[1].name: the database 'wiki' is declared twice"),
        (WIKI.replace('name = "wiki"', 'name = "shop"'), "declared twice"),
        (WIKI.replace('name = "wiki"', 'name = "haop_maintenance"'), "haop's own database"),
        (WIKI.replace('name = "wiki"', 'name = "template1"'), "reserved by PostgreSQL"),
        (WIKI.replace('owner = "wiki"', 'owner = "postgres"'), "databases[0].owner: the role 'postgres' is reserved"),
        (WIKI.replace("citext", "a'b"), "databases[0].extensions: expected names"),
        (WIKI + 'password = "hidden"', "write it into .env, as ROLE_WIKI_PASSWORD"),
        (WIKI.replace('name = "wiki"', 'name = "shop_read"') + "[pooler]", "the pooler needs the name shop_read"),
        ('[[roles]]\nname = "haop_reader"', "reserved by haop"),
        ('[[roles]]\nname = "a b"', "roles[0].name: expected a name"),
        ('[[roles]]\nname = "replicator"', "one of haop's own"),
        ('[roles]\nname = "one"', "expected [[roles]] tables"),
        (REPORTS + '[[roles]]\nname = "re_ports"', "would share ROLE_RE_PORTS_PASSWORD"),
        ('[[roles]]\nname = "a"\n[[roles]]\nname = "b"', "ROLE_A_PASSWORD and ROLE_B_PASSWORD are missing or empty"),
    ],
)
def test_up_refuses_a_bad_declaration_before_it_starts(haop: Haop, folder: Path, config: str, says: str) -> None:
    root = project(folder, config)
    done = haop("-C", "shop", "up")
    assert (done.code, says in " ".join(done.err.split())) == (2, True), done.err
    assert "hidden" not in done.err
    assert not (root / ".haop/local/db1/data").exists()


def test_a_missing_password_hinders_only_what_needs_it(haop: Haop, folder: Path) -> None:
    project(folder, WIKI, env="")
    assert haop("-C", "shop", "status").code == 4
    done = haop("-C", "shop", "dsn", "-d", "wiki")
    assert done.out.startswith("postgresql://wiki@")
    assert "the password is ROLE_WIKI_PASSWORD" in done.err
    assert "ROLE_WIKI_PASSWORD is missing" in haop("-C", "shop", "dsn", "-d", "wiki", "--show-password").err


def test_dsn_refuses_what_is_not_declared(haop: Haop, folder: Path) -> None:
    project(folder, WIKI + REPORTS)
    for options, says in ((("-d", "wikki"), "did you mean 'wiki'"), (("-U", "reports"), "did you mean 're-ports'")):
        done = haop("-C", "shop", "dsn", *options)
        assert (done.code, done.out, says in done.err) == (2, "", True)


def test_move_keeps_the_declarations_and_their_passwords(folder: Path) -> None:
    old = Cluster.of(load(project(folder, WIKI + REPORTS)))
    files, _ = moved.project_files(old.project, folder / "new", InitOptions())
    new = ClusterSpec.from_toml(tomllib.loads(files["haop.toml"]))
    assert (new.all_databases, new.roles) == (old.project.spec.all_databases, ("wiki", "re-ports"))
    assert env_file.values(PASSWORDS).items() <= env_file.values(files[".env"]).items()


def test_report_takes_the_names_and_hides_the_passwords() -> None:
    document = tomllib.loads(WIKI + REPORTS)
    assert set(configuration.names(document, PASSWORDS)) == {"wiki", "citext", "re-ports"}
    assert set(configuration.secrets(document, PASSWORDS)) == {"one-secret", "two-secret"}
