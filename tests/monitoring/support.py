"""Helpers for a cluster with monitoring that sends its alerts to a test's webhook."""

import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psutil
import pytest

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.core.runtimes.local.processes import port_holder
from haop.monitoring.config import Monitoring
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import REQUIRED, require_compose
from tests.monitoring.receiver import Receiver
from tests.support import Quiet


@contextmanager
def monitored(
    receiver: Receiver, tables: str = "", *, runtime: str = "compose", table: str = "monitoring", **options: Any
) -> Iterator[Cluster]:
    """A running cluster with `[monitoring]` or `[notify]`. `tables` follows that table in haop.toml."""
    if runtime != "local":
        require_compose()
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, guard=runtime != "hosts", **options)
        config = made.project.root / "haop.toml"
        port = f"port = {support.free_ports(20)}" if table == "monitoring" else ""
        config.write_text(f"{config.read_text()}\n[{table}]\n{port}\n{tables}")
        with support.running(with_notify_urls(made, receiver.url)) as cluster:
            yield cluster


def with_notify_urls(cluster: Cluster, *urls: str) -> Cluster:
    """Write NOTIFY_URLS and HEARTBEAT_URL to .env and reload the cluster; the next `up` applies them."""
    env = cluster.project.root / ".env"
    switch_fsync_on(cluster)
    kept = [line for line in env.read_text().splitlines() if not line.startswith(("NOTIFY_URLS", "HEARTBEAT_URL"))]
    beats = f"HEARTBEAT_URL={urls[0].replace('json', 'http', 1)}"
    env.write_text("\n".join([*kept, f'NOTIFY_URLS="{" ".join(urls)}"', beats, ""]))
    return Cluster.of(load_folder(cluster.project.root))


def switch_fsync_on(cluster: Cluster) -> None:
    """Tests on processes run without fsync, which raises an alert."""
    config = cluster.project.root / "haop.toml"
    config.write_text(re.sub(r"(?m)^fsync = .*\n", "", config.read_text()))


def change_notify_urls(cluster: Cluster, *urls: str) -> None:
    """Change the notification URLs of a running cluster."""
    up(with_notify_urls(cluster, *urls), Quiet(), lambda _: True)


def own_series(cluster: Cluster, expression: str) -> list[dict[str, Any]]:
    """The result of a query to the Prometheus of `[monitoring]`; empty while that starts."""
    with suppress(OSError):
        return series(cluster.project.spec.sidecars[Monitoring.name].port, expression)
    return []


@contextmanager
def prometheus_of(cluster: Cluster) -> Iterator[int]:
    """Run an operator's own Prometheus, which scrapes `guard.metrics`, and yield its port."""
    if not shutil.which("prometheus"):
        (pytest.fail if "promtool" in REQUIRED else pytest.skip)("Prometheus is not on this machine")
    port, metrics = support.free_ports(1), cluster.project.spec.guard.metrics
    with support.folder() as folder:
        scraped = {"job_name": "haop", "static_configs": [{"targets": [f"127.0.0.1:{metrics}"]}]}
        config = {"global": {"scrape_interval": "1s"}, "scrape_configs": [scraped]}
        (folder / "prometheus.yml").write_text(json.dumps(config))
        argv = (
            "prometheus",
            f"--config.file={folder}/prometheus.yml",
            f"--storage.tsdb.path={folder}/data",
            f"--web.listen-address=127.0.0.1:{port}",
            "--log.level=error",
        )
        with subprocess.Popen(argv) as running:
            try:
                wait_until(lambda: port_holder(port), deadline=30, waiting_for="Prometheus")
                yield port
            finally:
                running.terminate()


def series(port: int, expression: str) -> list[dict[str, Any]]:
    """The result of a PromQL query."""
    url = f"http://127.0.0.1:{port}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
    with urllib.request.urlopen(url, timeout=10) as answer:
        return list(json.load(answer)["data"]["result"])


def docker_bridge_address() -> str:
    """The address at which a container reaches this machine."""
    return str(psutil.net_if_addrs()["docker0"][0].address)
