"""A non-root member of the group docker can run every command."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from haop.core.project import load
from tests import support
from tests.core.compose import stacks

COMMANDS = (
    "up", "status", "check --contents", "doctor", "logs", "events", "dsn", "psql -c TABLE pg_database",
    "switchover --yes", "rebuild db1 --yes", "drill failover --yes", "drill history",
    "guard status", "salvage list", "render --check",
)  # fmt: skip


@pytest.mark.ci
def test_docker_group_member_needs_no_root(folder: Path, other_user: dict[str, Any]) -> None:
    """The user owns every file, and haop needs only the Docker API."""
    socket = Path(os.environ.get("DOCKER_HOST", "/var/run/docker.sock").removeprefix("unix://"))
    as_user = {**other_user, "extra_groups": [socket.stat().st_gid], "env": {**os.environ, "HOME": str(folder)}}
    os.chown(folder, other_user["user"], other_user["group"])

    def haop(*words: str) -> subprocess.CompletedProcess[str]:
        argv = (sys.executable, "-m", "haop", *words)
        return subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False, **as_user)

    name, first = f"shop-operator-{os.getpid()}", support.free_ports(3)
    made = haop("init", "shop", "--runtime", "compose", "--no-backup", "--name", name, "--first-port", str(first))
    assert made.returncode == 0, made.stderr
    support.allow_slow_drills(folder / "shop")
    try:
        for command in COMMANDS:
            done = haop("-C", "shop", *command.split(maxsplit=2))
            assert done.returncode == 0, (command, done.stdout, done.stderr)
        root = load(folder / "shop").root
        assert {path.lstat().st_uid for path in root.rglob("*")} == {other_user["user"]}
    finally:
        done = haop("-C", "shop", "down", "--volumes", "--yes")
        assert done.returncode == 0, done.stderr
    assert stacks.leftovers(name) == []
