"""An adopted application has no secret in its image: on a second machine, after `git clean`, and over hosts."""

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from tests import support
from tests.core.hosts.support import move_target
from tests.journeys.owner import Shell
from tests.steps.follow.pair import ssh_to_here
from tests.steps.follow.removal import remove_all
from tests.steps.protect.stack import plain
from tests.steps.secrets.built import add_built_application, exposed, removing_image

pytestmark = pytest.mark.timeout(1500)


def adopt(stack):
    stack.port = support.free_ports(10)
    stack.haop("adopt", "db", "--yes", "--first-port", str(stack.port))


@pytest.fixture
def stack():
    with plain() as made, removing_image(made.folder):
        add_built_application(made)
        adopt(made)
        yield made


@pytest.fixture(scope="module")
def checkout():
    """An adopted stack whose folder is a git repository. The last test moves its database away."""
    with plain() as made, removing_image(made.folder):
        add_built_application(made)
        made.run("git", "init")
        made.run("git", "add", "--all")
        adopt(made)
        yield made


def test_second_machine_builds_the_application_without_secrets(stack):
    second = Shell(None, stack.folder.with_name(f"{stack.name}-spare"))
    second.folder.mkdir()
    project = second.folder / stack.project.name
    with support.folder() as keys, ssh_to_here(keys) as gateway, removing_image(second.folder):
        try:
            second.haop(
                "follow", f"ssh://ops@{gateway}{stack.folder}", "--port", str(stack.port + 8), "--files", "--yes"
            )

            assert exposed(second.folder, project) == exposed(stack.folder, stack.project) == set()
            assert (project / ".haop").resolve() != (stack.project / ".haop").resolve()
            second.haop("promote", "--yes", "--no-start-application")
            assert second.haop("psql", "-XAtc", "SELECT count(*) FROM orders") == "1000"
        finally:
            remove_all(f"{stack.name}.*-guard-", "ps --all --quiet", "rm --force")
            if (project / "haop.toml").exists():
                support.destroy(Cluster.of(load(project).whole))


def test_adoption_in_place_keeps_its_secrets_out_also_after_git_clean(checkout):
    assert exposed(checkout.folder, checkout.project) == set()

    checkout.run("git", "clean", "-fdx")
    checkout.haop("adopt", "db", "--yes")

    assert (exposed(checkout.folder, checkout.project), checkout.write()) == (set(), 1001)


def test_project_over_hosts_has_no_secret_in_the_applications_folder(checkout):
    stack, orders = checkout, checkout.orders()
    root = stack.folder / f"{stack.project.name}-moved"
    with move_target(Cluster.of(load(stack.project)), root):
        stack.haop("move", str(root), "--yes")
        assert (exposed(stack.folder, stack.project, root), stack.write()) == (set(), orders + 1)

        stack.run("rm", f"{root}/.env", f"{root}/.haop")  # as `git clean -x` does
        stack.haop("join")

        assert (exposed(stack.folder, stack.project, root), stack.write()) == (set(), orders + 2)
