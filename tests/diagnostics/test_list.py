"""`haop list` on one machine with two users, projects of several kinds, and containers that haop does not protect."""

import json
import re
import shlex
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest

from haop.guard import config as guard
from tests import terminal
from tests.conftest import require_hosts
from tests.diagnostics import machine
from tests.diagnostics.machine import DATABASE, IMAGE, Root, await_server, frozen, start_stack
from tests.journeys.account import Account
from tests.releases.versions import LAST, released

# haop list examines all projects at once, which fills both cores.
pytestmark = [pytest.mark.alone, pytest.mark.timeout(1200)]

ANNAS, SHOP, WIKI, LOCAL = "/srv/anna/blog/blog-ha", "/srv/shop/shop-ha", "/srv/wiki/wiki-ha", "/srv/local"
HEALTHY = dict.fromkeys((ANNAS, LOCAL, SHOP, WIKI), "healthy")


@pytest.fixture(scope="module")
def users():
    """Anna has protected a stack with the last release. Root has a protected, an adopted and a local project."""
    require_hosts()
    with machine.host() as host, released(LAST) as release:
        anna, root = Account(host, "anna", 1001, "blog"), Root(host)
        anna.create()
        anna.install(release.root)
        # The host cannot build the release's image of the guard, which has the same libraries.
        its_image = anna.run(anna.python, "-c", "from haop.guard.config import image; print(image()['image'])")
        root.run("docker", "tag", guard.image()["image"], its_image)
        start_stack(anna)
        anna.haop("protect", "db", "--backup=../backups", "--yes")
        anna.install()

        with ThreadPoolExecutor() as pool:  # no other test uses the second core
            protection = pool.submit(protect_shop, Root(host, "/srv/shop"))
            start_stack(wiki := Root(host, "/srv/wiki"))
            wiki.haop("adopt", "db", "--yes", "--no-backup")
            protection.result()
        root.haop("init", "local", "--runtime=local", "--no-backup")
        root.haop("-C", "local", "up")
        yield root, anna


def protect_shop(shop):
    client = {"image": IMAGE, "init": True, "command": ["sh", "-c", "sleep infinity; psql -U postgres"]}
    start_stack(shop, client=client, search=DATABASE)
    assert "here            up to " in shop.haop("protect", "db", "--backup=/srv/backups/shop", "--yes")


@pytest.fixture
def root(users):
    return users[0]


@pytest.fixture
def anna(users):
    return users[1]


def listed(shell, code=0):
    found = json.loads(shell.haop("list", "--json", code=code))
    assert len({each["folder"] for each in found["projects"]}) == len(found["projects"])
    return found | {
        "projects": {each["folder"]: each for each in found["projects"]},
        "unprotected": {each["name"]: each for each in found["unprotected"]},
    }


def column(found, key):
    return {folder: each[key] for folder, each in found["projects"].items()}


def screen(shell, code=0):
    command = shlex.join((*shell.login, "env", f"--chdir={shell.folder}", sys.executable, "-m", "haop", "list"))
    print(text := terminal.run(command, "/", code=code))
    return text


def test_root_sees_every_project_with_its_step_and_what_can_be_restored(root):
    found = listed(root)
    assert column(found, "step") == {ANNAS: "protected", LOCAL: "local", SHOP: "protected", WIKI: "adopted"}
    assert column(found, "health") == HEALTHY
    assert column(found, "needs_up") == {ANNAS: True, LOCAL: False, SHOP: False, WIKI: False}
    restorable = column(found, "restorable")
    assert (restorable[WIKI], restorable[SHOP]["offsite"]) == (None, None)
    for folder in (ANNAS, SHOP):
        (period,) = json.loads(root.haop("-C", folder, "backup", "list", "--json"))["ranges"]
        moments = period["begin"], restorable[folder]["here"]["until"], period["end"]
        begin, until, end = map(datetime.fromisoformat, moments)
        assert begin <= until <= end
    assert not root.run("find", ANNAS, "-user", "root")


def test_each_project_has_one_line_of_80_columns(root):
    lines = screen(root).splitlines()
    assert max(map(len, lines)) <= 80
    (row,) = (line.split() for line in lines if SHOP in line)
    assert (row[:3], row[-3:]) == ([SHOP, "protected", "healthy"], ["ago", "none", "no"])


def test_processes_of_the_projects_repeat_hardly_any_import(root):
    done = root.attempt(sys.executable, "-X", "importtime", "-m", "haop", "list")
    imports = Counter(line.rpartition("|")[2].strip() for line in done.stderr.splitlines())
    assert imports["psycopg"] == 1
    repeated = [name for name, count in imports.items() if count > 2]
    assert len(repeated) < 10, repeated


def test_user_sees_only_own_projects_and_takes_no_protected_container_for_unprotected(anna):
    found = listed(anna)
    assert (column(found, "health"), found["of_other_users"]) == ({ANNAS: "healthy"}, ["shop-ha", "wiki-ha"])
    assert [*found["unprotected"]] == ["shop-search-1"]
    assert found["unprotected"]["shop-search-1"]["obstacle"]["message"] == "you may not write to /srv/shop"


def test_up_ends_the_need_for_it(anna):
    assert column(listed(anna), "needs_up") == {ANNAS: True}
    anna.haop("up", "--yes")
    assert column(listed(anna), "needs_up") == {ANNAS: False}


def test_status_outside_a_project_points_to_the_list(root):
    assert "haop list" in root.transcript("status", code=2).stderr


def test_frozen_project_hides_no_other(root):
    with frozen(root, "shop-db-1"):
        found = listed(root, code=3)
        assert re.search("waiting for .*shop-ha", root.transcript("list", code=3).stderr)
    assert column(found, "health") == HEALTHY | {SHOP: "unknown"}
    assert found["projects"][SHOP]["step"] == "protected"
    assert "shop-db-1" not in found["unprotected"]
    Root(root.host, SHOP).await_finding(None)


def test_project_with_a_broken_folder_is_examined_with_its_applied_configuration(root):
    root.run("sed", "--in-place=.good", "1i [broken", f"{SHOP}/haop.toml")
    try:
        project = listed(root)["projects"][SHOP]
    finally:
        root.run("mv", f"{SHOP}/haop.toml.good", f"{SHOP}/haop.toml")
    assert "not valid TOML" in project["problems"][0]["message"]


def test_renamed_and_copied_folders_are_one_project(root):
    root.run("cp", "--archive", "/srv/shop", "/srv/staging")
    root.run("mv", "/srv/shop", "/srv/store")
    try:
        found = listed(Root(root.host, "/srv/staging"))
    finally:
        root.run("mv", "/srv/store", "/srv/shop")
        root.run("rm", "--recursive", "/srv/staging")
    assert {*found["projects"]} == {ANNAS, LOCAL, "/srv/store/shop-ha", WIKI}


def test_projects_with_lost_folders_are_examined_and_their_hints_lead_out(root):
    root.run("rm", "--recursive", SHOP, WIKI)
    problems = column(listed(root), "problems")
    for folder in (SHOP, WIKI):
        (problem,) = problems[folder]
        root.haop(*shlex.split(problem["hint"].partition(": haop ")[2].partition(";")[0]))
    problems = column(listed(root), "problems")
    assert (problems[SHOP], problems[WIKI]) == ([], [])


def test_state_directory_that_is_lost_or_all_that_is_left_is_listed(root):
    (state,) = root.run("sh", "-c", "dirname $(grep -lx shop-ha /var/lib/haop/*/name)").split()
    root.run("sh", "-c", 'cp -a "$0" /var/lib/haop/left && echo old-ha >/var/lib/haop/left/name', state)
    root.run("sh", "-c", "cd /var/lib/haop/left && sed -i s/shop/old/g folder.json applied/project/.current/haop.toml")
    root.run("sed", "-i", '/"stamp"/s/: ".*"/: null/', "/var/lib/haop/left/folder.json")
    root.run("docker", "stop", "shop-ha-guard-1")  # it would restore the state directory
    root.run("rm", "--recursive", state)
    try:
        found = listed(root, code=3)["projects"]
    finally:
        root.run("rm", "--recursive", "/var/lib/haop/left")
        root.haop("-C", SHOP, "up", "--yes")
    assert "home-missing" in [each["code"] for each in found[SHOP]["findings"]]
    assert "/var/lib/haop/left is left" in found["/srv/old/old-ha"]["problems"][0]["message"]


def test_local_project_is_listed_without_docker_and_while_it_is_stopped(root):
    def without_docker():
        done = root.attempt(sys.executable, "-m", "haop", "list", "--json", DOCKER_HOST="unix:///srv/no.sock")
        found = json.loads(done.stdout)
        assert "Docker does not answer" in found["docker_problem"]["message"]
        return {each["folder"]: each for each in found["projects"]}

    root.run("rm", "--recursive", "/srv/root/state/haop/projects")  # as if an earlier release had started it
    found = without_docker()
    assert (found[LOCAL]["health"], found[SHOP]["restorable"]["here"]["reach"]) == ("healthy", "unknown")
    root.haop("-C", "local", "status")
    root.haop("-C", "local", "down")
    try:
        assert without_docker()[LOCAL]["stopped"]
    finally:
        root.haop("-C", "local", "up")


def test_each_unprotected_container_has_a_command_that_works_or_a_reason(root):
    run = ("docker", "run", "--detach", "--env=POSTGRES_PASSWORD=secret")
    root.run(*run, "--name=alone", "--entrypoint=sh", IMAGE, "-c", "exec docker-entrypoint.sh postgres & wait")
    root.run(*run, "--name=minimal", IMAGE, "-c", "wal_level=minimal", "-c", "max_wal_senders=0")
    root.run("docker", "create", "--name=stopped", IMAGE)
    for name in ("alone", "minimal"):
        await_server(root, name)
    found = listed(root)["unprotected"]
    terminal.assert_fits(screen(root))
    assert [*found] == ["alone", "minimal", "shop-search-1", "stopped"]
    assert "wal_level" in found["minimal"]["obstacle"]["message"]
    assert found["stopped"]["obstacle"] == {"message": "stopped does not run", "hint": "start it: docker start stopped"}

    for name in ("alone", "shop-search-1"):
        root.haop(*shlex.split(found[name]["command"])[1:], f"--backup=/srv/backups/{name}", "--yes")
    assert [*listed(root)["unprotected"]] == ["minimal", "stopped"]
