"""Runs the job of `protocol.py` that the container was given, and prints its result."""

import json
import os
import signal
import sys
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

from haop.errors import HaopError
from haop.file_backup import protocol
from haop.file_backup.worker import backend, maintenance, restore, snapshot
from haop.file_backup.worker.restic import Restic
from haop.state.record import converted

_READING: dict[type, Callable[[Restic, Any], object]] = {
    protocol.ListSnapshots: restore.list_snapshots,
    protocol.ReadManifest: restore.read_manifest,
    protocol.Restore: restore.run,
    protocol.Check: maintenance.check,
}
_WRITING: dict[type, Callable[[Restic, Any], object]] = {
    protocol.Take: snapshot.take,
    protocol.Prune: maintenance.prune,
    protocol.Repair: maintenance.repair,
}


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("its container was stopped"))  # restic then removes its lock
    Path(protocol.WORK).chmod(0o700)
    os.chdir(protocol.WORK)
    request = json.loads(Path(protocol.JOB_FILE).read_bytes())
    kind = getattr(protocol, request["kind"])
    store = converted(request["store"], protocol.Store) if request["store"] else None
    try:
        restic = Restic(backend.connect(store, writes=kind in _WRITING), lambda text: _send(progress=text))
        _send(result=(_READING | _WRITING)[kind](restic, converted(request["job"], kind)))
    except (HaopError, OSError) as error:
        _send(error=str(error))


def _send(**message: object) -> None:
    sys.stdout.write(json.dumps(message, default=asdict) + "\n")


if __name__ == "__main__":
    main()
