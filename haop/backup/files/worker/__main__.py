"""Runs the jobs of `protocol.py` and `survey.py` that the container is given, and prints their results."""

import json
import os
import signal
import sys
import threading
from collections.abc import Iterator
from dataclasses import asdict
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, TextIO

from haop.backup.files import protocol
from haop.backup.files.worker import machine_root
from haop.core.state.record import converted
from haop.errors import HaopError
from haop.system.waiting import wait_until

# A job has to compile all that it imports, and a survey shares few modules with the other jobs.
lazy from haop.backup.files import survey
lazy from haop.backup.files.worker import dispatch

_IDLE_SECONDS = 60  # then the command that shares the container was killed
_SURVEY_SECONDS = 60


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("its container was stopped"))  # restic then removes its lock
    Path(protocol.WORK).chmod(0o700)
    os.chdir(protocol.WORK)
    requests = _requests()
    request = next(requests)
    send = partial(_send, sys.stderr if request["kind"] == "Fetch" else sys.stdout)
    try:
        if request["kind"] == "Survey":
            _survey(request["job"])
            return
        for result in dispatch.results(request, requests, lambda text: send(progress=text)):
            send(result=result)
    except protocol.SnapshotsLost as error:
        send(lost=error.message)
    except (HaopError, OSError) as error:
        send(error=str(error))


def _survey(job: Any) -> None:
    """Run the survey with a deadline. A dead NFS server blocks a process until it is killed, and no handler runs."""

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
