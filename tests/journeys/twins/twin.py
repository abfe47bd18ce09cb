"""One copy of the stack on its host: the owner's shell, and what the application sees."""

import re
import shlex
import subprocess

from haop.errors import DeadlineExceeded
from haop.system.waiting import wait_until
from tests.core.hosts import lab
from tests.journeys.twins import hosts
from tests.journeys.twins.differences import Row
from tests.journeys.twins.stack import Stack

CLUSTER = "shop-ha"
RECOVERY_SECONDS = 120


class Twin:
    """The plain twin. Its subclasses observe without haop's commands: even `haop status` might repair something."""

    name = "plain"
    differences: tuple[Row, ...] = ()

    def __init__(self, host: lab.Host, stack: Stack) -> None:
        self.host, self.stack = host, stack
        self.project, self.folder = "shop", host.folder / "shop"
        self.password = "first-password"
        self.service = "db"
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

    def add_haop(self) -> None:
        """Adopt or protect the installed stack."""

    def await_protection(self) -> None:
        """Wait until haop protects the latest write."""

    def survive_disaster(self, seed: int) -> None:
        """End a history with the failure from which haop protects this twin."""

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
            admin() {{ docker exec $project-{self.service}-1 psql -XAtq -v ON_ERROR_STOP=1 "${{@/#/--command=}}" \\
                -U $superuser -d $database; }}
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
            wait_until(succeeds, deadline=RECOVERY_SECONDS, pause=0.7, waiting_for=script)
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

    def dump(self) -> list[str]:
        """Return the lines of `pg_dumpall`, without comments, random keys, and the numbers from sequences."""
        text = self.run(f"docker exec {self.server()} pg_dumpall -U $superuser --no-role-passwords")
        text = re.sub(r"(?m)^(\d+\t|(--|\\(un)?restrict |SELECT pg_catalog.setval).*)", "", self._owners_part(text))
        return [*filter(None, text.splitlines())]

    def _owners_part(self, dump: str) -> str:
        return dump

    def differs(self, difference: Row) -> bool:
        """Return whether this twin has the difference. The step's line then names the difference."""
        if difference in self.differences:
            self.exceptions.append(difference.name)
        return difference in self.differences

    def remedy(self, difference: Row, command: str) -> None:
        """Run the command of haop that the manual names for a difference, if this twin has that difference."""
        assert command in difference.commands
        if difference in self.differences:
            expected = self._prepare_remedy(difference, command)
            self.exceptions.append(f"haop {command}")
            done = self.attempt(script := f"haop {command} --yes")
            assert done.returncode == expected, self._failure(script, done)

    def _prepare_remedy(self, difference: Row, command: str) -> int:
        """Bring about the state in which the owner runs a command of haop; return the expected exit code."""
        raise NotImplementedError

    def restore_haops_folder(self) -> None:
        """haop's commands need it after a `git clean`; the application does not."""
        if not all((self.folder / CLUSTER / name).exists() for name in ("haop.toml", ".env")):
            self.exceptions.append("haop join")
            self.run("haop join")

    def require_image_without_secrets(self) -> None:
        """Build the folder, and search the image for the passwords and the keys of haop."""
        self.restore_haops_folder()
        found = self.run(f"""
            patterns=$(sed -n 's/^REPLICATION_PASSWORD=//p' {CLUSTER}/.env); test -n "$patterns"
            docker build --quiet --tag searched . >&2
            docker run --rm searched sh -c 'find /app -type f -exec grep -lF -e "$0" -e "$1" -e "$2" {{}} +; true' \
                "$patterns" 'PRIVATE KEY-----' 'COPY . /app'
            docker rmi searched >&2""")
        assert found == "/app/Dockerfile"

    def server(self) -> str:
        """Return the container whose PostgreSQL takes the writes."""
        return f"{self.project}-{self.service}-1"

    def diagnosis(self) -> str:
        if not self.host.is_on:
            return f"the host of the {self.name} twin is off"
        return self.attempt("""
            set +e; exec 2>&1
            docker ps --all --format '{{.Names}} {{.Image}} {{.Status}}'
            for name in $(docker ps --all --format '{{.Names}}'); do echo "--- $name"; docker logs --tail 20 $name; done
            haop status""").stdout
