"""The guard as its own process: `python -P -m haop.cli.guard_process DIR`; for its service, DIR is the state directory.

This module imports little, because the process starts again from a copy of haop before it loads the guard.
"""

import sys
from pathlib import Path

from haop.cli import terminal
from haop.errors import HaopError
from haop.guard import own_copy
from haop.system import privileges


def main(folder: Path) -> None:
    terminal.clear_libpq_environment()
    try:
        # Only a project folder has this file. The service's container has extracted a copy of its own.
        if (config := folder / "haop.toml").exists():
            privileges.become_owner(folder, config.resolve())
            own_copy.restart_in_copy(sys.orig_argv[1:])
        from haop.cli import guard_watch

        guard_watch.run(folder)
    except (HaopError, OSError) as error:
        if (code := terminal.report_error(error)) is None:
            raise
        sys.exit(code)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
