"""An application that a release has given a second machine is upgraded, one machine after the other."""

import pytest

from tests.conftest import require_hosts
from tests.journeys.forge import has_file, rows_on_follower, two_hosts
from tests.journeys.owner import Shell
from tests.polling import poll
from tests.releases.versions import LAST, released

pytestmark = pytest.mark.timeout(1800)

WITHOUT_FILES = "39f6837"  # the release whose follower copies only the database
OVERRIDE = "docker-compose.override.yml"
_BUILD_IMAGES = "from tests.journeys.test_without_haop import images; print(*images())"


@pytest.fixture
def forge(request):
    require_hosts()
    with released(request.param) as release:
        images = Shell(None, release.root).run(release.python, "-c", _BUILD_IMAGES).split()
        with two_hosts(images, release.root) as made:
            yield made


@pytest.mark.parametrize("forge", [WITHOUT_FILES], indirect=True)
def test_pair_streams_with_one_side_upgraded_and_gets_the_files_with_both(forge):
    first, second = forge.shells
    follow_with_the_release(first, second)
    assert "extends:" in second.file(OVERRIDE).read_text()

    upgrade(first)
    assert_streams(forge, first, second)

    upgrade(second)
    assert "extends:" not in second.file(OVERRIDE).read_text(), "the follower has the lines of this version"
    get_the_files(forge, first, second)


@pytest.mark.parametrize("forge", [LAST], indirect=True)
def test_files_are_copied_both_ways_with_one_side_upgraded(forge):
    first, second = forge.shells
    first.haop("adopt", "db", "--yes")
    second.haop("follow", first.url, "--files", "--yes")
    upgrade(second)
    for old, new in ((first, second), (second, first)):
        assert_streams(forge, old, new)
        new.haop("promote", "--yes", "--start-application")
        assert forge.await_application(new).read() == set(forge.uploads)


def follow_with_the_release(first, second):
    first.haop("adopt", "db", "--yes")
    second.put(first.file(), ".", without=["postgres", "gitea"])
    Shell(None, "/").run("cp", "--archive", str(first.file("gitea")), str(second.file()))
    second.haop("follow", first.url, "--yes")


def upgrade(shell):
    """As the changelog says."""
    shell.install()
    for command in (("status",), ("up", "--yes")):
        done = shell.try_haop(*command)
        assert done.returncode == (3 if is_undecided(shell) else 0), done


def is_undecided(shell):
    """Whether the only warning is that the owner has neither chosen nor declined the copy of the files."""
    return [found["code"] for found in shell.status()["findings"] if found["severity"] != "info"] == [
        "files-not-set-up"
    ]


def assert_streams(forge, source, follower):
    forge.await_application(source).write(upload := f"Upload {len(forge.uploads)}")
    poll(lambda: upload in rows_on_follower(follower), deadline=60, waiting_for="the row")
    source.await_finding(None)
    poll(
        lambda: is_undecided(follower) or not follower.try_haop("status").returncode, deadline=90, waiting_for="health"
    )
    return upload


def get_the_files(forge, source, follower):
    upload = assert_streams(forge, source, follower)
    assert not has_file(follower, upload), "an upgrade alone copies nothing"
    assert is_undecided(follower)
    follower.haop("follow", "--yes")
    assert has_file(follower, upload)
