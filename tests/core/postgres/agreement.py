"""Assert that status, check, doctor and guard status (if there is a guard) report the same findings."""

import json
from typing import Any

from typer.testing import CliRunner

from haop.cli.app import app
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded
from haop.system.waiting import wait_until

COMMANDS = (("status",), ("check",), ("doctor",), ("guard", "status"))


type Found = set[tuple[str, str, str | None]]


def assert_all_agree(cluster: Cluster) -> Found:
    """Return code, severity and node of each finding, once all commands agree.

    The commands run one after another, so they may disagree briefly after a change.
    """
    rounds: list[dict[str, Found]] = []
    commands = COMMANDS if cluster.deployment.has_guard else COMMANDS[:-1]

    def agree() -> bool:
        rounds.append({" ".join(command): _findings(cluster, *command) for command in commands})
        return len({frozenset(found) for found in rounds[-1].values()}) == 1

    try:
        wait_until(agree, deadline=30, waiting_for="one assessment")
    except DeadlineExceeded:
        raise AssertionError(rounds[-1]) from None
    return rounds[-1]["status"]


def _findings(cluster: Cluster, *command: str) -> Found:
    done = CliRunner().invoke(app, ["-C", str(cluster.project.root), *command, "--json"])
    assert done.exception is None or isinstance(done.exception, SystemExit), done.exception
    document: dict[str, Any] = json.loads(done.stdout)
    return {(found["code"], found["severity"], found["node"]) for found in document["findings"]}
