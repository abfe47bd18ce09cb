"""An owner's shell, on a host of the lab or on this machine."""

import json
import os
import pty
import subprocess
import sys
import time
from contextlib import contextmanager

from tests.polling import poll

DOCKERD = ("dockerd", "--storage-driver", "overlay2")  # with bridges, unlike that of a host of Patroni


class Shell:
    python = sys.executable

    def __init__(self, host, folder):
        self.host, self.folder = host, folder

    @property
    def login(self):
        """The prefix of each command."""
        return self.host.inside if self.host else ()

    def attempt(self, *argv, answer=None, **variables):
        """With an `answer`, its input is a terminal at which that was typed."""
        command = (*self.login, "env", f"--chdir={self.folder}", *argv)
        environment = {name: value for name, value in os.environ.items() if name != "DOCKER_HOST" or not self.host}
        # The hosts share /tmp, where haop would keep its connections to them.
        environment |= ({"XDG_RUNTIME_DIR": "/run"} if self.host else {}) | variables
        with _input(answer) as stdin:
            return subprocess.run(command, env=environment, stdin=stdin, capture_output=True, text=True, check=False)

    def run(self, *argv, **variables):
        done = self.attempt(*argv, **variables)
        assert done.returncode == 0, f"{argv}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def haop(self, *words, code=0, answer=None):
        return self.transcript(*words, code=code, answer=answer).stdout.strip()

    def transcript(self, *words, code=0, answer=None):
        done = self.try_haop(*words, answer=answer)
        assert done.returncode == code, f"{words}: {done.stdout}{done.stderr}"
        return done

    def try_haop(self, *words, answer=None):
        begun, done = time.monotonic(), self.attempt(self.python, "-m", "haop", *words, answer=answer)
        prompt = f"{self.host.name if self.host else self.folder.name}$ haop {' '.join(words)}"
        print(f"{prompt}: {done.returncode}, {time.monotonic() - begun:.1f} s\n{done.stderr}{done.stdout}", flush=True)
        return done

    def status(self):
        return json.loads(self.attempt(self.python, "-m", "haop", "status", "--json").stdout)

    def await_finding(self, code, seconds=90):
        """The finding with that code; with None, the status once it has no warning and no error."""
        seen = []

        def found():
            status = self.status()
            seen[:] = [each for each in status.get("findings", [status]) if each.get("severity") != "info"]
            return next((each for each in seen if each.get("code") == code), None) if code else (not seen and status)

        try:
            return poll(found, deadline=seconds, waiting_for=code or "health")
        finally:
            print(f"{self.folder}: waited for {code}: {seen}", flush=True)


@contextmanager
def _input(answer):
    if answer is None:
        yield subprocess.DEVNULL
        return
    ours, theirs = pty.openpty()
    try:
        os.write(ours, f"{answer}\n".encode())
        yield theirs
    finally:
        os.close(ours)
        os.close(theirs)
