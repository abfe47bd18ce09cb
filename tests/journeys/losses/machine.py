"""A host with the stack: the owner's shell, the application's work, and haop's commands."""

import json
import re
import shlex
import subprocess
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any

import yaml

from haop.system.waiting import wait_until
from tests.core.hosts import lab
from tests.journeys.losses.oracle import Promise
from tests.journeys.losses.stack import COMPOSE_FILE, FILES
from tests.journeys.offsite_service import TWO_ROUNDS
from tests.journeys.twins import hosts

ENGINE = "old"
CLUSTER = "shop-ha"
FIRST_FOLDER = "/srv/shop"  # each host has a /srv of its own, so no restore finds a file of the lost machine
_RECOVERY_SECONDS = 180
_ADVICE = re.compile(r"(?s)(?:keep this (?:one )?file|copy it) elsewhere.*?(\S+-recovery\.env)")


class Machine:
    def __init__(self, host: lab.Host, python: str, say: Callable[[str], None]) -> None:
        """`python` imports the version of haop that is tested."""
        self.host, self._python, self._say = host, python, say
        self.folder = self.haops_folder = FIRST_FOLDER
        self.kept_file = ""  # the recovery file that haop last told the owner to keep
        self.tracebacks: list[str] = []
        self.exports = ""  # what the owner's shell has, and no file

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script in the stack's folder."""
        preamble = f"""
            export HOME=/srv/owner; mkdir -p $HOME {self.folder}; cd {self.folder}; {self.exports}
            app() {{ docker exec shop-app-1 "$@"; }}
            sql() {{ app psql -XAtqw -v ON_ERROR_STOP=1 "${{@/#/--command=}}"; }}
        """
        return hosts.shell(self.host, ENGINE, preamble + script)

    def run(self, script: str) -> str:
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\nexit code {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def eventually(self, script: str) -> None:
        """Repeat a script until it succeeds."""
        wait_until(lambda: not self.attempt(script).returncode, deadline=_RECOVERY_SECONDS, pause=1, waiting_for=script)

    def put(self, path: str, text: str) -> None:
        self.run(f"mkdir -p $(dirname {path}); printf %s {shlex.quote(text)} >{path}")

    def edit(self, path: str, pattern: str, replacement: str) -> None:
        """Replace one match. A link stays a link, as in an editor."""
        text, count = re.subn(f"(?m){pattern}", lambda _: replacement, self.run(f"cat {path}"))
        assert count == 1, f"{path}: {pattern}"
        self.put(path, f"{text}\n")

    def compose_file(self) -> dict[str, Any]:
        return yaml.safe_load(self.run(f"cat {COMPOSE_FILE}"))

    def mounts(self) -> list[str]:
        return [each.rpartition("/")[2] for each in self.compose_file()["services"]["app"]["volumes"]]

    def uploads(self) -> dict[str, str]:
        """Return the contents of the files that the application has, by MOUNT/NAME."""
        found = self.attempt(f"app sh -c 'cd {FILES}; grep -H . */upload-*'").stdout
        return dict(line.split(":") for line in found.splitlines())

    def haop(self, command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a command, and follow any advice to keep a recovery file. `stdout` has both streams, or only JSON."""
        begun, is_json = time.monotonic(), command.endswith("--json")
        environment = shlex.join(f"{name}={value}" for name, value in variables.items())
        streams = "" if is_json else "2>&1"
        python = shlex.quote(self._python)
        done = self.attempt(f"cd {self.haops_folder}; env {environment} {python} -m haop {command} {streams}")
        self._say(f"haop {command}: exit code {done.returncode}, {time.monotonic() - begun:.0f} s")
        print(done.stderr if is_json else done.stdout)
        if "Traceback (most recent call last)" in done.stdout + done.stderr:
            self.tracebacks.append(f"haop {command}")
        if advice := _ADVICE.search(done.stdout):
            self.kept_file = self.run(f"cd {self.haops_folder}; cat {advice[1]}") + "\n"
        return done

    def kill_haop(self, command: str, after: str) -> None:
        """Run a command, and kill it when it has reported a step. The lines of its plan are indented."""
        self._say(f"haop {command} is killed after: {after}")
        self.run(f"""
            cd {self.haops_folder}; {shlex.quote(self._python)} -m haop {command} >/srv/owner/printed 2>&1 &
            until grep -v '^  ' /srv/owner/printed | grep -q {shlex.quote(after)}; do
                kill -0 $! || {{ cat /srv/owner/printed; exit 1; }}
                sleep 0.1
            done
            kill -KILL $!""")

    def promise(self) -> Promise:
        """Ask haop what a loss of this machine would cost."""
        at, status = time.time(), self.status()
        answer = json.loads(self.haop("doctor --json").stdout)["protection"]["lost_machine"]
        said = {"survives": answer["protected"], "why": answer["why"] or "", "next_step": answer["next"] or ""}
        is_denied = Promise(at=at, **said).denies_database
        return Promise(
            at=at,
            **said,
            rows_until=0 if is_denied and "restorable" not in status else self.rows_until(status),
            files_until=_seconds(status.get("files_backed_up_at")),
            warnings=[each["message"] for each in status["findings"] if each["severity"] != "info"],
        )

    def status(self) -> dict[str, Any]:
        return json.loads(self.haop("status --json").stdout)

    def rows_until(self, status: dict[str, Any]) -> float:
        """Return up to when haop says that the store has the database. In 0.5.0 only the list of backups says that."""
        if "restorable" in status:
            return _seconds(status["restorable"] and status["restorable"]["offsite"]["until"])
        listed = re.search(r"WAL until ([\d-]+ [\d:]+)", self.haop("backup list").stdout)
        return _seconds(listed and listed[1])

    def let_a_minute_pass(self, patience: int = 40) -> None:
        """Let the offsite service do at once what it does each minute. A slow store need not complete that."""
        self.attempt(f"docker exec {CLUSTER}-offsite-1 timeout {patience} sh -c '{TWO_ROUNDS}'")

    def logs(self) -> str:
        return self.attempt("""
            for name in $(docker ps --all --format '{{.Names}}'); do
                echo "--- $name"; docker logs --timestamps --tail 40 $name 2>&1 || true
            done""").stdout


def _seconds(time_text: str | None) -> float:
    return datetime.fromisoformat(time_text).timestamp() if time_text else 0
