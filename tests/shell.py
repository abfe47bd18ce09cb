"""Calls functions of the plain shell files in `templates/`."""

import os
import subprocess
from collections.abc import Iterable

from haop.system.files import shipped

NODE = ("common/lib.sh", "node/timelines.sh", "node/wal.sh")
BACKUP = ("common/lib.sh", "backup/repository.sh", "backup/writer.sh", "backup/wal.sh", "backup/scan.sh")


def call(files: Iterable[str], commands: str, **variables: object) -> str:
    """The output of these commands in `sh`, with the files sourced and the variables set."""
    sourced = "".join(f'. "$0/{name}"\n' for name in files)
    defaults = {"PATH": os.environ["PATH"], "LC_ALL": "C", "HAOP_REPOSITORY": "/nonexistent", "HAOP_SECRETS": ""}
    done = subprocess.run(
        ("sh", "-euc", sourced + commands, shipped("templates")),
        env=defaults | {name: str(value) for name, value in variables.items()},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.strip()
