"""Calls functions of the plain shell files in `templates/`."""

import os
import subprocess
from collections.abc import Iterable

from haop.system.files import shipped

NODE = ("common/lib.sh", "node/timelines.sh", "node/wal.sh")
BACKUP = ("common/lib.sh", *(f"backup/{name}.sh" for name in ("common", "repository", "writer", "wal", "scan")))


def call(files: Iterable[str], commands: str, **variables: object) -> str:
    """The output of an `attempt` that must succeed."""
    done = attempt(files, commands, **variables)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.strip()


def attempt(files: Iterable[str], commands: str, **variables: object) -> subprocess.CompletedProcess[str]:
    """Run these commands in `sh`, with the files sourced and the variables set."""
    sourced = "".join(f'. "$0/{name}"\n' for name in files)
    defaults = {"PATH": os.environ["PATH"], "LC_ALL": "C", "HAOP_REPOSITORY": "/nonexistent", "HAOP_SECRETS": ""}
    return subprocess.run(
        ("sh", "-euc", sourced + commands, shipped("templates")),
        env=defaults | {name: str(value) for name, value in variables.items()},
        capture_output=True,
        text=True,
        check=False,
    )
