"""Frees the place of a leader whose container has ended on this host, and defragments etcd.

Patroni waits until the leader's key in etcd expires: 20 s. This host's Docker knows at once that the container has
ended, with every process in it, and that it will not restart it. Only then is the key deleted; the other nodes elect
a leader at once. If Docker or etcd does not answer, Patroni's time applies.
"""

import json
import logging
import signal
import sys
import time
from base64 import b64decode, b64encode
from pathlib import Path
from threading import Thread
from typing import Any

import docker
import metrics
import requests
from docker.models.containers import Container

FILES = Path("/etc/haop")
SERVICE = "com.docker.compose.service"
LOG = logging.getLogger("haop")
UNUSED_BYTES = 16 * 2**20  # a member is defragmented if so much of its file is unused, and more than half of it
LOOK_SECONDS, DEFRAGMENT_SECONDS = 600, 60


class Watcher:
    """Watches the nodes of one host."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.nodes = settings["nodes"]  # the names of their services
        self.project = f"com.docker.compose.project={settings['project']}"
        self.etcd = settings["etcd"]  # URLs
        self.key = b64encode(settings["key"].encode()).decode()
        self.docker = docker.from_env()
        self.session = requests.Session()
        self.session.trust_env = False  # Docker hands proxies on to containers
        self.session.cert = (str(FILES / "node.crt"), str(FILES / "node.key"))
        self.session.verify = str(FILES / "ca.crt")

    def run(self) -> None:
        """Look at every node, then at each that ends."""
        since = time.time()
        for container in self.docker.containers.list(all=True, filters={"label": self.project}):
            self.judge(container)
        filters = {"type": "container", "event": "die", "label": self.project}
        # Docker takes fractions of a second; the type stubs do not know that.
        for event in self.docker.events(decode=True, since=since, filters=filters):  # type: ignore[call-overload]
            self.judge(self.docker.containers.get(event["Actor"]["ID"]))

    def judge(self, container: Container) -> None:
        """Free its place if it was the leader's, and if Docker leaves it as it is."""
        name = container.labels.get(SERVICE, "")
        if name in self.nodes and has_ended(container):
            self.free(name)

    def free(self, name: str) -> None:
        """Read the leader's key, then prove that this node has ended, then delete that revision of the key.

        This process may stall at any point, and the node may start meanwhile. If it starts before the proof, the proof
        fails. If it starts later, its Patroni writes the key with a new lease, and the revision differs.
        """
        found = self.ask("range", {"key": self.key}).get("kvs")
        if not found or b64decode(found[0]["value"]).decode() != name:
            return
        containers = self.docker.containers.list(all=True, filters={"label": [self.project, f"{SERVICE}={name}"]})
        if not containers or not all(map(has_ended, containers)):
            return
        same = {"key": self.key, "target": "MOD", "result": "EQUAL", "mod_revision": found[0]["mod_revision"]}
        delete = {"request_delete_range": {"key": self.key}}
        if self.ask("txn", {"compare": [same], "success": [delete]}).get("succeeded"):
            LOG.warning("the container of the leader %s has ended: its key is deleted", name)

    def run_in(self, service: str, *command: str, user: str = "") -> str:
        """What a command prints in the container of a service."""
        container = self.docker.containers.list(filters={"label": [self.project, f"{SERVICE}={service}"]})[0]
        printed = container.exec_run(list(command), user=user, stderr=False).output
        assert isinstance(printed, bytes), "only a stream is an iterator"
        return printed.decode()

    def ask(self, what: str, document: dict[str, Any]) -> dict[str, Any]:
        """Ask the first member of etcd that answers."""
        for url in self.etcd:
            try:
                return self.post(url, f"kv/{what}", document)
            except requests.RequestException as error:
                LOG.info("%s: %s", url, error)
        return {}

    def post(self, url: str, what: str, document: dict[str, Any], seconds: float = 1) -> dict[str, Any]:
        """Ask one member of etcd."""
        answer = self.session.post(f"{url}/v3/{what}", json=document, timeout=seconds)
        answer.raise_for_status()
        return dict(answer.json())


def has_ended(container: Container) -> bool:
    """Whether it had ended when it was inspected, and Docker was not going to restart it."""
    state = container.attrs["State"]
    return state["Status"] == "exited" and not state["Restarting"]


def defragment(watcher: Watcher, turn: str) -> None:
    """Shrink the files of etcd's members: compaction frees pages, but the quota counts the whole file.

    A member answers nothing meanwhile. So all must answer before each, and only the watcher that gets the key `turn`
    does it. Every error ends the round.
    """

    def fragmented() -> list[str]:
        found = {url: watcher.post(url, "maintenance/status", {}) for url in watcher.etcd}
        sizes = {url: (int(each["dbSize"]), int(each["dbSizeInUse"])) for url, each in found.items()}
        return [url for url, (size, used) in sizes.items() if size - used > max(UNUSED_BYTES, used)]

    if not (due := fragmented()):
        return
    lease = watcher.post(due[0], "lease/grant", {"TTL": LOOK_SECONDS})["ID"]
    free = {"key": turn, "target": "VERSION", "result": "EQUAL", "version": 0}
    take = {"request_put": {"key": turn, "lease": lease}}
    if watcher.post(due[0], "kv/txn", {"compare": [free], "success": [take]}).get("succeeded"):
        for url in due:
            if url in fragmented():
                watcher.post(url, "maintenance/defragment", {}, DEFRAGMENT_SECONDS)


def maintain(settings: dict[str, Any]) -> None:
    """Look at etcd's files now, and then every ten minutes."""
    while True:
        try:
            defragment(Watcher(settings), metrics.encoded(f"/haop-defragment/{settings['project']}"))
        except (docker.errors.DockerException, requests.RequestException, OSError, LookupError, ValueError) as error:
            LOG.info("defragmentation: %s", error)  # `haop status` reports a member that does not answer
        time.sleep(LOOK_SECONDS)


def main() -> None:
    """Go on after every error: Docker may restart, too."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # the first process of a container ignores it otherwise
    form = "%(asctime)s.%(msecs)03d UTC [%(process)d] %(levelname)s:  haop: %(message)s"
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING, format=form, datefmt="%Y-%m-%d %H:%M:%S")
    settings = json.loads((FILES / "watch.json").read_text(encoding="utf-8"))
    Thread(target=maintain, args=(settings,), daemon=True).start()
    if "metrics" in settings:
        metrics.begin(lambda: Watcher(settings), settings["metrics"])
    while True:
        try:
            Watcher(settings).run()
        except (docker.errors.DockerException, requests.RequestException, OSError, ValueError) as error:
            LOG.warning("%s", error)
        time.sleep(1)


if __name__ == "__main__":
    main()
