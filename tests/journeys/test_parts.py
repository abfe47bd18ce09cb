"""Each part of an adopted stack is removed: `haop status` names it, and its first hint restores everything.

The parts of a group in `TOGETHER` are removed at once, and each other part alone.
`HAOP_PARTS="volume network"` chooses the parts whose description has one of these words in it.
"""

import json
import os
import re
import shlex
import shutil
import time
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from haop.clients.docker.images import name_of
from haop.core.engines.patroni.services import PROXY_IMAGE
from haop.core.state import directory
from haop.errors import DeadlineExceeded
from haop.guard import config as guard
from haop.system.waiting import wait_until
from tests.core.compose.current_engine import REGISTRY, UNPACKED, require_engine
from tests.core.compose.stacks import build_test_image, docker
from tests.core.hosts import lab
from tests.journeys.owner import DOCKERD, Shell
from tests.monitoring.receiver import Receiver

pytestmark = pytest.mark.timeout(2400)

IMAGE = f"{REGISTRY}/postgres:17"
APPLICATION, CLUSTER, ADOPTED_VOLUME = "shop-writer-1", "shop-ha", "shop_data"
GUARD = f"{CLUSTER}-guard-1"
# The application appends each acknowledged row to the ledger.
STACK = r"""
services:
  db:
    image: DATABASE_IMAGE
    environment: { POSTGRES_USER: shop, POSTGRES_PASSWORD: only-for-this-test }
    volumes: ["data:/var/lib/postgresql/data"]
  writer:
    image: WRITER_IMAGE
    volumes: ["../ledger:/ledger"]
    environment: { PGHOST: db, PGUSER: shop, PGPASSWORD: only-for-this-test, PGCONNECT_TIMEOUT: "2" }
    entrypoint:
      - sh
      - -c
      - |
        while sleep 0.5; do psql -qAt -v ON_ERROR_STOP=1 -d tcp_user_timeout=2000 >>/ledger <<'END'
        CREATE TABLE IF NOT EXISTS orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid());
        INSERT INTO orders DEFAULT VALUES RETURNING id \watch 0.2
        END
        done
volumes:
  data:
"""
COMMAND = re.compile(r"(?:^|: |, then )((?:haop|docker) [^,;(]+)")
# Neither the primary nor the application's address needs these, and `haop up` creates them all in the same way.
TOGETHER = (
    rf"container {CLUSTER}-(db2|backup|guard|notify)-1",
    rf"volume {CLUSTER}_(db2|backup|guard|notify)_secrets",
    rf"volume {CLUSTER}_haop_(project|records)",
)


class Part(NamedTuple):
    kind: str
    name: str
    primary: str = "db1"  # when it is removed

    def __str__(self):
        return f"{self.kind} {self.name} (primary:{self.primary})"


class Stack:
    def __init__(self, host, folder):
        self.folder, self.ledger = folder, folder / "ledger"
        self.shell = Shell(host, folder / "shop")
        self.home = None

    def docker(self, *words):
        return self.shell.run("docker", *words)

    def sql(self, statement):
        return self.docker("exec", APPLICATION, "psql", "-XAtc", statement)

    def parts(self):
        """Each part with the containers that use it, except those of the application's own container."""
        users = {Part("directory", "state directory"): []} if self.home.is_dir() else {}
        for container in json.loads(self.docker("inspect", *self.docker("ps", "--all", "--quiet").split())):
            name = container["Name"].lstrip("/")
            for part in (Part("container", name), *self._used_by(container)):
                users.setdefault(part, []).append(name)
        for volume in self.docker("volume", "ls", "--quiet", "--filter", "name=shop").split():
            users.setdefault(Part("volume", volume), [])
        return {part: names for part, names in users.items() if APPLICATION not in names}

    def _used_by(self, container):
        yield Part("image", name_of(container["Config"]).partition("@")[0])
        for network in container["NetworkSettings"]["Networks"].keys() - {"host", "none"}:
            yield Part("network", network)
        for mount in container["Mounts"]:
            source = Path(mount["Source"])
            if mount["Type"] == "volume" and not re.fullmatch("[0-9a-f]{64}", mount["Name"]):
                yield Part("volume", mount["Name"])
            elif source.parent == self.shell.folder and source.is_dir():  # no command can mount the backups' disk
                yield Part("folder", source.name)

    def remove(self, part, users):
        """Docker keeps what a container uses, so that is disconnected or removed first."""
        if part.kind == "directory":
            shutil.rmtree(self.home.rename(self.home.with_suffix(".removed")))  # at once: the guard writes there
        elif part.kind == "folder":
            shutil.rmtree(self.shell.folder / part.name)
        elif part.kind == "network":
            for container in users:
                self.docker("network", "disconnect", "--force", part.name, container)
            self.docker("network", "rm", part.name)
        elif users:
            self.docker("rm", "--force", "--volumes", *users)
        if part.kind == "volume":
            self.docker("volume", "rm", part.name)
        elif part.kind == "image":
            self.docker("rmi", part.name)

    @contextmanager
    def guard_frozen(self):
        """Even a paused guard creates the container of a node, to read its data."""
        self.docker("pause", GUARD)
        yield
        self.shell.attempt("docker", "unpause", GUARD)  # it may have been removed

    def await_write(self):
        before = self.ledger.stat().st_size
        wait_until(lambda: self.ledger.stat().st_size > before, deadline=60, pause=0.1, waiting_for="a write")


def guard_images():
    """The guard's image, the name of its base, and its last step as root, which has all of its packages."""
    own, folder = guard.image()["image"], guard.image_folder()
    base = re.search(r"(?m)^FROM (\S+)", (folder / "Dockerfile").read_text())[1]
    docker("build", "--force-rm", "--tag", own, "--build-arg", "PROMETHEUS=no", str(folder))
    return own, base, docker("history", "--quiet", own).split()[1]


def publish(stack, image):
    """In a registry on the test host, which ends with that host."""
    storage = {"filesystem": {"rootdirectory": str(stack.shell.host.folder / "registry")}}
    settings = stack.folder / "registry.yml"
    settings.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}))
    stack.shell.run("sh", "-c", '"$0" serve "$1" >"$1.log" 2>&1 &', UNPACKED / "usr/bin/docker-registry", settings)
    wait_until(lambda: REGISTRY in stack.shell.run("ss", "-ltn"), deadline=30, waiting_for="the registry")
    stack.docker("tag", image, IMAGE)
    stack.docker("push", IMAGE)


@contextmanager
def adopted(folder):
    """With backups and alerts. Commits are synchronous, so that not even the primary's volume takes a row with it."""
    image = build_test_image("musl")  # the smallest to push and to pull
    own, base, with_packages = guard_images()
    images = [image, PROXY_IMAGE, own, with_packages]
    with lab.hosts(1, images, DOCKERD) as (host,), Receiver(host.gateway).running() as receiver:
        stack = Stack(host, folder)
        shell = stack.shell
        shell.folder.mkdir(parents=True)
        stack.docker("tag", with_packages, base)  # a test host reaches no package source
        stack.ledger.touch()
        publish(stack, image)
        (shell.folder / "compose.yaml").write_text(
            STACK.replace("DATABASE_IMAGE", IMAGE).replace("WRITER_IMAGE", image)
        )
        stack.docker("compose", "up", "--detach")
        stack.await_write()
        shell.haop("adopt", "db", "--yes", "--no-backup-files", "--backup", str(folder / "backups"))
        config, env = shell.folder / CLUSTER / "haop.toml", shell.folder / CLUSTER / ".env"
        stack.home = directory.for_cluster(re.search(r"(?m)^CLUSTER_ID=(.*)", env.read_text())[1])
        try:
            text = config.read_text().replace('durability = "async"', 'durability = "sync"')
            config.write_text(text.replace("# [notify]", "[notify]"))
            env.write_text(f"{env.read_text()}NOTIFY_URLS={receiver.url}\n")
            shell.haop("up", "--yes")
            shell.await_finding(None)
            shell.haop("guard", "pause", "--for", "2h")  # so that the hint restores the part
            yield stack
        finally:
            host.power_off()
            shutil.rmtree(stack.home, ignore_errors=True)  # the host shares that folder with this machine


def first_problem(status):
    """Its message, and its advice. A note that must not change an exit code has the advice in its message."""
    if "findings" not in status:
        return status["error"], status["hint"]
    findings = [each for each in status["findings"] if each["code"] != "guard-stalled"]  # the test has frozen it
    problems = [each for each in findings if each["severity"] != "info" or "missing" in each["code"]]
    assert problems, f"haop status reports nothing: {status['findings']}"
    message = problems[0]["message"]
    return message, problems[0]["hint"] or message.rpartition("; ")[2]


def follow(shell, hint):
    """Run the commands of the hint, without its alternatives, at a terminal whose user agrees."""
    commands = COMMAND.findall(re.split(r"[;.] (?:[Ii]f|or|else)\b", hint)[0])
    assert commands, f"the hint names no command: {hint}"
    for program, *words in map(shlex.split, commands):
        if program == "haop":
            shell.haop(*words, answer="y")
        else:
            shell.run(program, *words)


def assert_writes_and_has_all_rows(stack):
    stack.await_write()
    acknowledged = set(stack.ledger.read_text().split())
    lost = acknowledged - set(stack.sql("TABLE orders").split())
    assert not lost, f"{len(lost)} of {len(acknowledged)} acknowledged rows are lost"


def remove_and_restore(stack, parts):
    shell = stack.shell
    if stack.sql("SHOW cluster_name") != parts[0].primary:
        shell.haop("switchover", "--yes")
        stack.await_write()
    before, removed = stack.parts(), set()
    with stack.guard_frozen():
        for part in parts:
            users = before[Part(part.kind, part.name)]
            stack.remove(part, [name for name in users if name not in removed])
            removed.update(users)
        message, hint = first_problem(shell.status())
    print(f"{message}\nhint: {hint}")
    unnamed = [part.name for part in parts if part.name not in message]
    assert not unnamed, f"haop status does not name {unnamed}: {message}"
    follow(shell, hint)

    assert_writes_and_has_all_rows(stack)
    notes = {each["code"] for each in shell.await_finding(None, seconds=30)["findings"]}
    assert "part-missing" not in notes, "haop status still misses a part"
    changed = stack.parts().keys() ^ before.keys()
    assert not changed, f"the parts differ: {changed}"


def chosen(stack):
    """Return the lists of parts that are removed at once."""
    parts = [*stack.parts(), Part("volume", ADOPTED_VOLUME, primary="db2")]
    assert {part.kind for part in parts} == {"container", "network", "volume", "image", "directory", "folder"}
    words = os.environ.get("HAOP_PARTS", "").split()
    if words:
        parts = [part for part in parts if any(word in str(part) for word in words)]
    assert parts, "HAOP_PARTS matches no part"
    groups = {}
    for part in sorted(parts):
        group = next((each for each in TOGETHER if re.fullmatch(each, f"{part.kind} {part.name}")), part)
        groups.setdefault(group, []).append(part)
    return [*groups.values()]


def test_status_names_each_removed_part_and_its_first_hint_restores_everything(folder):
    require_engine()  # for its registry
    left, failures = None, []
    while left != []:
        with adopted(folder / str(len(failures))) as stack:  # a new one after a failure, which would cause others
            left = left or chosen(stack)
            try:
                while left:
                    parts, begun = left.pop(0), time.monotonic()
                    names = ", ".join(map(str, parts))
                    remove_and_restore(stack, parts)
                    print(f"restored {names}: {time.monotonic() - begun:.0f} s", flush=True)
            except (AssertionError, DeadlineExceeded) as error:
                failures.append(f"without the {names}: {error}")
                print(failures[-1], flush=True)
            if not failures:  # the restored parts have what the way back needs
                stack.shell.haop("adopt", "--undo", "--yes")
                assert_writes_and_has_all_rows(stack)
    assert not failures, "\n\n".join(failures)
