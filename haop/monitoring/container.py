"""The program of the monitoring container: the notifier, and with `[monitoring]` Prometheus and the exporters.

On one machine it reads metrics and observations from the guard, through a Unix socket in a mounted folder: a firewall
may block containers from the ports of their own machine. Over several hosts it observes the cluster itself.
"""

import http.client
import json
import logging
import os
import socket
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError
from haop.monitoring import alerts, delivery, planned_stop, program, server
from haop.monitoring.config import EXPORTER_OFFSET, METRICS_OFFSET, addresses_digest
from haop.monitoring.notifier import Notifier
from haop.monitoring.observation import Observation
from haop.monitoring.records import NOTIFIER_STATE
from haop.system import programs
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    from haop.monitoring.election import Election

_LOG = logging.getLogger(__name__)
_SECRETS, _STATE = Path("/run/secrets"), Path("/data/haop")
_TEMPORARY = Path("/dev/shm")  # noqa: S108 - private to the container
_SOCKET = Path("/guard/socket")
_STARTING = timedelta(minutes=2)  # for a cluster to start; events of this time before the first start are notified


class _GuardConnection(http.client.HTTPConnection):
    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(_SOCKET))


class _Guard:
    """The guard's monitoring process."""

    def __init__(self, can_alert: Callable[[], bool]) -> None:
        self._can_alert = can_alert  # the guard sends the heartbeat
        self._answered_at = time.time()

    def observation(self) -> Observation:
        while True:
            try:
                seen = self._ask()
            except ConnectionFailed:
                is_overdue = time.time() - self._answered_at > planned_stop.LONGEST_SECONDS
                if is_overdue or not planned_stop.is_restarting(_SOCKET.parent, self._answered_at):
                    raise
                time.sleep(1)
            else:
                self._answered_at = time.time()
                return seen

    def _ask(self) -> Observation:
        while planned_stop.is_active(_SOCKET.parent):
            time.sleep(1)
        try:
            return Observation.from_json(self.page(server.OBSERVATION if self._can_alert() else server.MUTE))
        except ValueError as error:
            raise ConnectionFailed("the guard runs another version of haop") from error

    def page(self, path: str) -> bytes:
        connection = _GuardConnection("guard", timeout=10)
        try:
            connection.request("GET", path)
            answer = connection.getresponse()
            if answer.status != http.HTTPStatus.OK:
                raise ConnectionFailed(f"the guard cannot observe it: {answer.read(300).decode(errors='replace')}")
            return answer.read()
        except (OSError, http.client.HTTPException) as error:
            raise ConnectionFailed("the guard does not answer") from error
        finally:
            connection.close()


def main() -> None:
    """Run until Docker stops the container."""
    form = "%(asctime)s.%(msecs)03d UTC [%(process)d] %(levelname)s:  haop: %(message)s"  # what `haop logs` reads
    logging.basicConfig(stream=sys.stdout, format=form, datefmt="%Y-%m-%d %H:%M:%S")
    _STATE.mkdir(mode=0o700, exist_ok=True)
    urls, since = _secret("addresses").split(), SYSTEM_CLOCK.now() - _STARTING
    notifier = Notifier(
        os.environ["HAOP_CLUSTER"],
        delivery.recipients(urls),
        _STATE / Path(NOTIFIER_STATE.name).name,
        since,
        _election(),
        fails_over="HAOP_UNMANAGED" not in os.environ,
    )
    view, port = _view(notifier.can_alert), int(os.environ["HAOP_PORT"])
    (_TEMPORARY / "addresses").write_text(addresses_digest(urls), encoding="utf-8")

    def once_started() -> Notifier:
        _await_start(view)
        return notifier

    source = program.Source(
        view=view,
        metrics_port=port + METRICS_OFFSET if port else None,
        heartbeat=_secret("heartbeat"),
        can_alert=notifier.can_alert,
        notifier=once_started,
        servers=_servers(port) if port else (),
    )
    program.main(source)


def _servers(port: int) -> list[Callable[[], None]]:
    """Prometheus, and an exporter for each node."""
    nodes = dict(node.split("=") for node in os.environ["HAOP_NODES"].split())
    exporters = (partial(_run_exporter, *each) for each in enumerate(nodes.values(), start=port + EXPORTER_OFFSET))
    return [partial(_run_prometheus, port, nodes), *exporters]


def _await_start(view: program.View) -> None:
    """Wait, for a limited time, until the cluster has started.

    `haop up` starts this container before the nodes and the guard: that is no outage, unless it lasts.
    """

    def has_started() -> bool:
        with suppress(HaopError, OSError):  # only ends a wait; afterwards the alerts report it
            return view.observation().primary is not None or isinstance(view, _Guard)  # the guard starts last
        return False

    with suppress(DeadlineExceeded):
        wait_until(has_started, deadline=_STARTING.total_seconds(), pause=1, waiting_for="the cluster to start")


def _view(can_alert: Callable[[], bool]) -> program.View:
    if _SOCKET.parent.is_dir():
        return _Guard(can_alert)
    from haop.monitoring import hosts, pages  # noqa: PLC0415 - loads Docker's and Patroni's clients

    return pages.Pages(hosts.sampler(_SECRETS, _STATE))


def _election() -> Election | None:
    if _SOCKET.parent.is_dir():
        return None
    from haop.monitoring import hosts  # noqa: PLC0415 - see above

    return hosts.election(_SECRETS)


def _secret(name: str) -> str:
    file = _SECRETS / name
    return file.read_text(encoding="utf-8").strip() if file.exists() else ""


def _run_prometheus(port: int, exported: Iterable[str]) -> None:
    """Write Prometheus' configuration and rules, and run Prometheus.

    Its rules are only shown on its page: the notifier sends the messages.
    """
    exporters = [
        {"targets": [f"127.0.0.1:{port + EXPORTER_OFFSET + index}"], "labels": {"node": node}}
        for index, node in enumerate(exported)
    ]
    rules, config = _TEMPORARY / "alerts.yml", _TEMPORARY / "prometheus.yml"
    settings = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(rules)],
        "scrape_configs": [
            {"job_name": "haop", "static_configs": [{"targets": [f"127.0.0.1:{port + METRICS_OFFSET}"]}]},
            {"job_name": "postgres", "static_configs": exporters},
        ],
    }
    rules.write_text(alerts.rules(), encoding="utf-8")
    config.write_text(json.dumps(settings), encoding="utf-8")  # JSON is valid YAML
    _run(
        "prometheus",
        f"--config.file={config}",
        "--storage.tsdb.path=/data",
        f"--web.listen-address={os.environ['HAOP_LISTEN']}:{port}",
        "--log.level=warn",
        "--query.lookback-delta=30s",  # after a restart, do not evaluate samples from before it
    )


def _run_exporter(port: int, address: str) -> None:
    from haop.agent import maintenance  # noqa: PLC0415 - loads psycopg, which the notifier does not need

    tls = f"sslmode=verify-full&sslrootcert={_SECRETS}/ca.crt" if _secret("ca.crt") else "sslmode=disable"
    _run(
        "prometheus-postgres-exporter",
        f"--web.listen-address=127.0.0.1:{port}",
        "--log.level=error",
        DATA_SOURCE_URI=f"{address}/{maintenance.DATABASE}?{tls}&connect_timeout=3",
        DATA_SOURCE_USER="haop_exporter",
        DATA_SOURCE_PASS_FILE=str(_SECRETS / "exporter"),
    )


def _run(*argv: str, **variables: str) -> None:
    """Run a server.

    Raises:
        HaopError: it has exited.
    """
    for _ in programs.stream(argv, _LOG.warning, environment={**os.environ, **variables}):
        pass
    raise ConnectionFailed(f"{argv[0]} has exited")
