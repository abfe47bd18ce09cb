"""No image and no mount of an application has a secret of haop, at any step from `haop protect` to the undo."""

import shutil

import pytest

from tests import support
from tests.copies import assert_refused, copy_of
from tests.releases.versions import SIXTH, released
from tests.steps.protect.stack import plain
from tests.steps.secrets.built import add_built_application, exposed, notes, removing_image, secrets_of

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture
def stack():
    with plain() as made, removing_image(made.folder):
        add_built_application(made)
        yield made


def test_image_and_mount_have_no_secret_from_protect_over_adopt_and_back(stack):
    plan = stack.protect()
    private = (stack.project / ".env").resolve().parent
    assert f"in {private.parent}, outside the build context of app" in " ".join(plan.split())
    assert (exposed(stack.folder, stack.project), notes(stack, "status")) == (set(), [])

    stack.haop("adopt", "db", "--yes", "--first-port", str(support.free_ports(2)))
    assert {"ca.key", "db1.key", "REPLICATION_PASSWORD"} <= secrets_of(stack.project).keys()
    assert exposed(stack.folder, stack.project) == set()

    stack.haop("adopt", "--undo", "--yes")
    assert (exposed(stack.folder, stack.project), stack.write()) == (set(), 1001)
    assert [*private.parent.glob(f"{stack.name}*")] == [(stack.project / ".env").resolve().parent]


def test_links_survive_sed_a_copy_and_the_loss_of_their_folder(stack):
    stack.protect()
    env, before = stack.project / ".env", secrets_of(stack.project)

    stack.run("sed", "-i", "$a# my note", str(env))
    assert exposed(stack.folder, stack.project) == before.keys()
    assert ".env" in notes(stack, "status")[0]["message"]
    stack.haop("up")
    assert (exposed(stack.folder, stack.project), "# my note" in env.read_text()) == (set(), True)

    copy = copy_of(stack.folder)
    for command in ("up", "protect --undo --yes", "down --volumes --yes", "restore cluster --latest --yes"):
        assert_refused(copy, stack.project, command)
    assert (copy / stack.project.name / ".haop").resolve() != (stack.project / ".haop").resolve()
    shutil.rmtree((copy / stack.project.name / ".env").resolve().parent)

    shutil.rmtree(env.resolve().parent)
    assert "haop join" in stack.haop("up", code=2)
    stack.haop("join")
    stack.haop("up")
    assert (secrets_of(stack.project), exposed(stack.folder, stack.project)) == (before, set())

    private = env.resolve().parent
    stack.haop("protect", "--undo", "--yes")
    assert (stack.project.exists(), private.exists()) == (False, False)


@pytest.mark.parametrize("command", ["protect", "adopt"])
def test_project_without_a_private_folder_is_told_and_mended_without_a_restart(stack, command):
    ports = ("--first-port", str(support.free_ports(2))) if command == "adopt" else ()
    with released(SIXTH) as old:
        old.run(stack.folder, command, "db", "--backup", str(stack.repository), "--yes", *ports)
    before, started = secrets_of(stack.project), stack.sql("SELECT pg_postmaster_start_time()")
    assert exposed(stack.folder, stack.project) == before.keys()
    for each in ("status", "doctor"):  # both exit with 0
        (note,) = notes(stack, each)
        assert (note["severity"], "haop up" in note["hint"]) == ("info", True)
    stack.haop("backup")

    assert "build the image again" in " ".join(stack.haop("up").split())

    assert (secrets_of(stack.project), exposed(stack.folder, stack.project)) == (before, set())
    assert (notes(stack, "status"), stack.sql("SELECT pg_postmaster_start_time()")) == ([], started)
    stack.haop("up", "--yes")
    stack.haop("backup")
    assert stack.write() == 1001
