"""A restore after a lost machine builds no image with a secret of haop, wherever the recovery file lies."""

import shutil

import pytest

from tests.core.compose.stacks import docker
from tests.restore.machine.machines import lost_stack
from tests.steps.secrets.built import add_built_application, exposed, in_layers, removing_image, secrets_of

pytestmark = pytest.mark.timeout(1500)


@pytest.fixture(scope="module")
def lost():
    def change(stack):
        add_built_application(stack)
        # The restore has to build the image. It would load a stored one, which was built before the secrets moved.
        stack.haop("protect", "db", "--backup-files", "--exclude=image of db", "--exclude=image of app", "--yes")

    with lost_stack(["protect"], change) as made:
        docker("rmi", f"{made.stack.name}-app")
        yield made


def test_restored_image_and_the_next_one_lack_the_recovery_file_and_the_passwords(lost):
    with lost.new_folder() as new, removing_image(new.folder):
        (usual,) = new.folder.iterdir()
        (new.folder / "notes").mkdir()
        renamed, text = shutil.copy(usual, new.folder / "notes/from the vault.txt"), usual.read_text()

        new.haop("restore", "machine", str(renamed), "--production", "--yes")

        secrets = secrets_of(new.project)
        assert {"OFFSITE_PASSWORD", "OFFSITE_KEY"} <= secrets.keys()
        assert in_layers(f"{new.folder.name}-app", secrets) == set()
        assert exposed(new.folder, new.project) == set()
        assert (usual.read_text(), renamed.read_text()) == (text, text)


def test_application_that_is_copied_in_after_the_restore_gets_no_secret(lost):
    with lost.new_folder() as new, removing_image(new.folder):
        (file,) = new.folder.iterdir()
        new.haop("restore", "machine", file.name, "--line", "original", "--no-files", "--yes")

        lost.copy(new, "compose.yaml", "Dockerfile", "manage.py")

        assert exposed(new.folder, new.project) == set()
