"""The guard's child process for metrics and notifications: `python -P -m haop.cli.monitoring_process DIR`.

It exits when its standard input is closed.
"""

import logging
import sys
from pathlib import Path

from haop.core import project
from haop.core.cluster import Cluster
from haop.monitoring import of_guard


def main(folder: Path) -> None:
    logging.basicConfig(format="%(message)s")
    of_guard.run(Cluster.of(project.load_for_guard(folder)), sys.stdin.buffer.read)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
