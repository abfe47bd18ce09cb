"""One copy of the stack on its host: the owner's shell, and what the application sees."""

import json
import shlex
import subprocess

from haop.errors import DeadlineExceeded
from haop.system.waiting import wait_until
from tests.hosts import lab
from tests.journeys.twins import hosts
from tests.journeys.twins.differences import Difference
from tests.journeys.twins.stack import Stack

CLUSTER = "shop-ha"
_RECOVERY_SECONDS = 120
_DEGRADED = 3  # an exit code of haop


class Twin:
    """It observes without haop's commands: even `haop status` might repair something."""

    def __init__(self, name: str, host: lab.Host, stack: Stack) -> None:
        self.name, self.host, self.stack = name, host, stack
        self.project, self.folder = "shop", host.folder / "shop"
        self.password = "first-password"
        self.is_adopted = False
        self.exceptions: list[str] = []

    def install(self) -> None:
        self.host.start()
        for name, text in (self.stack.tracked_files() | self.stack.private_files(self.password)).items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_text(text)
        self.run("""
            chmod +x start.sh
            git config --global user.name Owner; git config --global user.email owner@example.invalid
            git init; git add --all; git commit --message Install; git tag installed
            ./start.sh""")
        self.write("installed")

    def adopt(self) -> None:
        option = "--stop-with-stack" if self.stack.stop_with_stack == "yes" else "--no-stop-with-stack"
        self.run(f"haop adopt db --yes {option}")
        self.is_adopted = True
        if self.stack.primary != "db1":
            self.run("haop switchover --yes")

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script in the stack's folder, with these variables and functions."""
        stack = self.stack
        preamble = f"""
            cd {shlex.quote(str(self.folder))}
            role={stack.role} superuser={stack.superuser} database={stack.database} password={self.password}
            project={self.project} health_check={stack.health_check} compose='{stack.compose}'
            compose() {{ $compose "$@"; }}
            db() {{ compose exec -T db "$@"; }}
            sql() {{ docker exec --env PGPASSWORD=$password $project-app-1 psql -XAtqw -c "$1"; }}
            haop() {{ "$PYTHON" -m haop "$@"; }}
        """
        return hosts.shell(self.host, stack.engine, preamble + script)

    def run(self, script: str) -> str:
        """The output of a script that must succeed."""
        done = self.attempt(script)
        assert done.returncode == 0, self._failure(script, done)
        return done.stdout.strip()

    def eventually(self, script: str) -> str:
        """The output of a script that must succeed once the stack has recovered."""
        attempts = []

        def succeeds() -> bool:
            attempts.append(self.attempt(script))
            return attempts[-1].returncode == 0

        try:
            wait_until(succeeds, deadline=_RECOVERY_SECONDS, pause=0.7, waiting_for=script)
        except DeadlineExceeded:
            raise AssertionError(self._failure(script, attempts[-1])) from None
        return attempts[-1].stdout.strip()

    def _failure(self, script: str, done: subprocess.CompletedProcess[str]) -> str:
        return f"{self.name} twin: {script}\nexit code {done.returncode}\n{done.stdout[-3000:]}{done.stderr[-3000:]}"

    def write(self, note: str) -> None:
        self.eventually(f'''sql "INSERT INTO orders (note) VALUES ('{note}') ON CONFLICT DO NOTHING"''')

    def rows(self) -> list[str]:
        """Without their numbers: a sequence skips some after a crash."""
        return self.eventually("sql 'SELECT note FROM orders ORDER BY id'").splitlines()

    def differs(self, difference: Difference) -> bool:
        """Whether this is the adopted twin. The step's line then names the difference."""
        if self.is_adopted:
            self.exceptions.append(difference.name)
        return self.is_adopted

    def remedy(self, difference: Difference, command: str) -> None:
        """Run the command of haop that the manual names for this difference; the plain twin needs none."""
        assert command in difference.commands
        if not self.is_adopted:
            return
        if difference is not Difference.LINES_LOST:
            self.restore_haops_folder()
        self.exceptions.append(f"haop {command}")
        expected = 0
        if command == "up" and not self.run("compose ps --all --quiet"):
            expected = _DEGRADED  # it leaves the start of a stack that is down to its owner
        done = self.attempt(script := f"haop {command} --yes")
        assert done.returncode == expected, self._failure(script, done)

    def restore_haops_folder(self) -> None:
        """haop's commands need it after a `git clean`; the application does not."""
        if not all((self.folder / CLUSTER / name).exists() for name in ("haop.toml", ".env")):
            self.exceptions.append("haop join")
            self.run(f"haop join {CLUSTER}")

    def primary(self) -> str:
        return self.eventually("sql 'SHOW cluster_name'")

    def server(self) -> str:
        """The container whose PostgreSQL takes the writes."""
        return f"{CLUSTER}-{self.primary()}-1" if self.is_adopted else f"{self.project}-db-1"

    def await_protection(self) -> None:
        """Wait until the standby streams, and the guard watches the primary."""
        query = "SELECT current_setting('cluster_name') FROM pg_stat_replication WHERE application_name ~ '^db[12]$'"
        primary = self.eventually(f'sql "{query}" | grep db')

        def watches() -> bool:
            state = json.loads(self.attempt("cat /var/lib/haop/*/guard/state.json").stdout or "{}")
            return (state.get("doing"), state.get("primary")) == ("watches", primary)

        wait_until(watches, deadline=_RECOVERY_SECONDS, pause=0.3, waiting_for=f"the guard to watch {primary}")

    def diagnosis(self) -> str:
        if not self.host.is_on:
            return f"the host of the {self.name} twin is off"
        return self.attempt("""
            set +e; exec 2>&1
            docker ps --all --format '{{.Names}} {{.Image}} {{.Status}}'
            for name in $(docker ps --all --format '{{.Names}}'); do echo "--- $name"; docker logs --tail 20 $name; done
            haop status""").stdout
