"""The lock of `haop restore cluster`, in a folder that was copied whole from a lost machine."""

from haop.core.cluster import command_lock
from haop.core.project import guard_hold
from haop.core.state import directory
from tests import support


def test_guard_is_held_although_the_folder_links_to_a_lost_home(folder):
    project = support.make_project(folder / "shop").project
    project.dot_haop.mkdir(exist_ok=True)
    (project.dot_haop / "guard").symlink_to(directory.ROOT / "of-the-lost-machine" / "guard")
    with command_lock.held(project, None, "up", replacing=True):
        assert guard_hold.ACTING.command(project) == "up"
