"""Runs the jobs of `protocol.py` and `survey.py` that the container is given, and prints their results."""

import json
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import asdict
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, TextIO

from haop.backup.files import protocol
from haop.backup.files.worker import (
    attachment,
    backend,
    deleted,
    listing,
    machine_root,
    maintenance,
    repositories,
    restore,
    snapshot,
    swap,
    version_comparison,
    version_staging,
)
from haop.backup.files.worker.repositories import Repositories
from haop.backup.files.worker.restic import Restic
from haop.backup.store.remote import Store
from haop.core.state.record import converted
from haop.errors import HaopError
from haop.system.waiting import wait_until

_IDLE_SECONDS = 60  # then the command that shares the container was killed
_SURVEY_SECONDS = 60
_READING: dict[type, Callable[[Repositories, Any], object]] = {
    protocol.ListSnapshots: listing.list_snapshots,
    protocol.ReadManifest: listing.read_manifest,
    protocol.Restore: restore.run,
    protocol.FindDeleted: deleted.find,
    protocol.Check: maintenance.check,
    protocol.Fetch: attachment.fetch,
    protocol.CompareVersion: version_comparison.compare,
    protocol.StageVersion: version_staging.stage,
}
_WRITING: dict[type, Callable[[Repositories, Any], object]] = {
    protocol.Inspect: repositories.inspect,
    protocol.Attach: attachment.store,
    protocol.Take: snapshot.take,
    protocol.Prune: maintenance.prune,
    protocol.Repair: maintenance.repair,
}
_WITHOUT_REPOSITORY: dict[type, Callable[[Any], object]] = {
    protocol.FindFiles: swap.find_files,
    protocol.Swap: swap.swap,
    protocol.Settle: swap.settle,
    protocol.InstallVersion: version_staging.install,
    protocol.DiscardVersion: version_staging.discard,
}


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("its container was stopped"))  # restic then removes its lock
    Path(protocol.WORK).chmod(0o700)
    os.chdir(protocol.WORK)
    requests = _requests()
    request = next(requests)
    send = partial(_send, sys.stderr if request["kind"] == "Fetch" else sys.stdout)
    store = converted(request["store"], Store) if request["store"] else None
    try:
        if request["kind"] == "Survey":
            _survey(request["job"])
            return
        if (kind := getattr(protocol, request["kind"])) in _WITHOUT_REPOSITORY:
            send(result=_WITHOUT_REPOSITORY[kind](converted(request["job"], kind)))
            return
        writes = kind in _WRITING
        found = Repositories(Restic(backend.connect(store, writes=writes), lambda text: send(progress=text)))
        while True:
            kind = getattr(protocol, request["kind"])
            send(result=(_READING | _WRITING)[kind](found, converted(request["job"], kind)))
            if not request["is_shared"]:
                return
            request = next(requests)
    except protocol.SnapshotsLost as error:
        send(lost=error.message)
    except (HaopError, OSError) as error:
        send(error=str(error))


def _survey(job: Any) -> None:
    """Run the survey with a deadline. A dead NFS server blocks a process until it is killed, and no handler runs."""
    from haop.backup.files import survey  # noqa: PLC0415 - no other job needs its many imports

    def give_up() -> None:
        _send(sys.stdout, error="a file system with a mount of the application does not answer")
        os._exit(1)

    deadline = threading.Timer(_SURVEY_SECONDS, give_up)
    deadline.start()
    try:
        request = converted(job, survey.Survey)
        machine_root.enter(request.layout.home)
        _send(sys.stdout, result=survey.run(request))
    finally:
        deadline.cancel()


def _requests() -> Iterator[Any]:
    for number in count():
        mark = Path(protocol.WORK, protocol.JOB_MARK.format(number=number))
        wait_until(mark.exists, deadline=_IDLE_SECONDS, pause=0.01, waiting_for="the next job")
        yield json.loads(Path(protocol.WORK, protocol.JOB_FILE).read_bytes())


def _send(file: TextIO, **message: object) -> None:
    file.write(json.dumps(message, default=asdict) + "\n")


if __name__ == "__main__":
    main()
