"""Frees the place of a leader whose container has ended on this host.

Patroni waits until the leader's key in etcd expires: 20 s. This host's Docker knows at once that the container has
ended, with every process in it, and that it will not restart it. Only then, and only for the very entry that it has
seen, is the key deleted; the other nodes elect a leader at once. If Docker or etcd does not answer, Patroni's time
applies.
"""

import json
import logging
import signal
import sys
import time
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

import docker
import metrics
import requests
from docker.models.containers import Container

FILES = Path("/etc/haop")
SERVICE = "com.docker.compose.service"
LOG = logging.getLogger("haop")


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
        name, state = container.labels.get(SERVICE, ""), container.attrs["State"]
        if name in self.nodes and state["Status"] == "exited" and not state["Restarting"]:
            self.free(name)

    def free(self, name: str) -> None:
        """Delete the leader's key, if it is that node's."""
        found = self.ask("range", {"key": self.key}).get("kvs")
        if not found or b64decode(found[0]["value"]).decode() != name:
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
                answer = self.session.post(f"{url}/v3/kv/{what}", json=document, timeout=1)
                answer.raise_for_status()
                return dict(answer.json())
            except requests.RequestException as error:
                LOG.info("%s: %s", url, error)
        return {}


def main() -> None:
    """Go on after every error: Docker may restart, too."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # the first process of a container ignores it otherwise
    form = "%(asctime)s.%(msecs)03d UTC [%(process)d] %(levelname)s:  haop: %(message)s"
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING, format=form, datefmt="%Y-%m-%d %H:%M:%S")
    settings = json.loads((FILES / "watch.json").read_text(encoding="utf-8"))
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
