"""A shop that migrates at its start, converts its uploads, and refuses a newer schema, as real applications do."""

import json
import re
import shlex
import subprocess
from contextlib import contextmanager
from functools import cache
from subprocess import PIPE, STDOUT

from haop.system.waiting import wait_until
from tests import support
from tests.backup.files.application import write
from tests.core.compose.stacks import docker
from tests.restore.machine.machines import remove
from tests.steps.protect.stack import HAOP, plain

BASE = "haop-test-shop-base"
# An image with only these programs takes a second to store.
_BASE = r"""
FROM postgres:17 AS tools
RUN mkdir -p /out/bin && for tool in bash cat sleep sha256sum /usr/lib/postgresql/17/bin/psql; do \
        path=$(command -v $tool) && cp -L $path /out/bin/ && cp -L --parents $(ldd $path | grep -o '/[^ ]* ') /out; \
    done && ln -s bash /out/bin/sh
FROM scratch
COPY --from=tools /out /
ENV PATH=/bin
"""
_PROGRAM = r"""
set -eu; shopt -s nullglob
sql() { psql -XAtq -v ON_ERROR_STOP=1 "$@"; }
case $1 in
    migrate)
        until sql -c SELECT >/dev/null; do sleep 0.3; done
        for applied in $(sql -c 'SELECT name FROM schema_migrations'); do [ -e "/code/migrations/$applied" ]; done
        for file in /code/migrations/*; do
            if [ "$(sql -c "SELECT 1 FROM schema_migrations WHERE name = '${file##*/}'")" ]; then continue; fi
            sql -1 -f "$file" -c "INSERT INTO schema_migrations VALUES ('${file##*/}')"
            for upload in /media/*; do echo "converted by ${file##*/}" >>"$upload"; done
        done ;;
    serve) bash "$0" migrate; : >/ready; trap exit TERM; sleep infinity & wait ;;
    order) id=$(sql -c 'INSERT INTO orders DEFAULT VALUES RETURNING id'); echo "$RANDOM" >"/media/$id"; echo "$id" ;;
esac
"""
MIGRATION = "CREATE TABLE carts (id int); ALTER TABLE orders RENAME note TO remark; UPDATE orders SET remark = 'new';"


class Shop:
    def __init__(self, stack):
        self.stack, self.folder, self.web = stack, stack.folder, f"{stack.name}-web-1"
        self.service = {
            "build": ".",
            "image": f"{stack.name}-web",
            "entrypoint": ["bash", "/code/shop.sh"],
            "command": ["serve"],
            "healthcheck": {"test": ["CMD", "cat", "/ready"], "interval": "1s", "retries": 60},
            "environment": {"PGHOST": "db", "PGUSER": "shop", "PGPASSWORD": "the-secret-of-shop", "THEME": "${THEME}"},
            "volumes": ["media:/media"],
        }
        self.others, self.volumes = {}, {"data": {}, "media": {}}

    def check_out(self, release, migration=""):
        """Write the files of a release."""
        services = {"db": self.stack.service, "web": self.service, **self.others}
        document = {"name": self.stack.name, "services": services, "volumes": self.volumes}
        write(self.folder / "compose.yaml", json.dumps(document))
        write(self.folder / "Dockerfile", f"FROM {BASE}\nCOPY code /code\n")
        write(self.folder / ".dockerignore", "*\n!code\n")
        write(self.folder / ".env", f"THEME=of-{release}\nUNCHANGED=yes\n")
        write(self.folder / "code/shop.sh", f"# {self.stack.name}\n{_PROGRAM}")
        write(self.folder / "code/release.py", str(release))
        if migration:
            write(self.folder / f"code/migrations/{release}.sql", migration)

    def compose(self, *arguments):
        done = subprocess.run(
            ("docker", "compose", *arguments), cwd=self.folder, capture_output=True, text=True, check=False
        )
        assert not done.returncode, done.stderr

    def up(self, *options):
        self.compose("up", "--detach", *options)
        self.await_web()

    def await_web(self):
        ready = ("docker", "exec", self.web, "cat", "/ready")
        wait_until(lambda: not self.stack.run(*ready, code=None).returncode, deadline=120, pause=0.3, waiting_for="web")

    def deploy(self, release, migration=""):
        """Build and start a release, and remove the image of the one before it."""
        earlier = self.image
        self.check_out(release, migration)
        self.up("--build")
        docker("rmi", earlier)

    @property
    def image(self):
        return docker("inspect", "--format={{.Image}}", self.web).strip()

    def order(self):
        return int(docker("exec", self.web, "bash", "/code/shop.sh", "order"))

    def rows(self):
        return self.stack.sql("SELECT md5(string_agg(orders::text, ',' ORDER BY id)) FROM orders", r"\d")

    def uploads(self):
        return dict(
            line.split()[::-1] for line in docker("exec", self.web, "sh", "-c", "sha256sum /media/*").splitlines()
        )

    def files(self):
        """Return the content of the files of the Compose folder, without those of git and haop."""
        own = (path for path in self.folder.resolve().rglob("*") if path.is_file())
        paths = {str(path.relative_to(self.folder.resolve())): path for path in own}
        return {
            name: path.read_bytes()
            for name, path in paths.items()
            if not name.startswith((".git/", self.stack.project.name))
        }

    def state(self):
        """Return all of the application but its uploads, as Docker, psql and the disk show it."""
        variables = docker("inspect", "--format={{.Config.Env}}", self.web)
        return {"image": self.image, "variables": variables, "rows": self.rows(), "files": self.files()}

    def take_back(self, *options, code=0):
        return self.stack.haop("restore", "deployment", *options, code=code)

    @contextmanager
    def returning_after(self, step, *options):
        """Run the command, and yield its process when it has printed this."""
        argv, pipes = (*HAOP, "restore", "deployment", *options), {"stdout": PIPE, "stderr": STDOUT}
        with subprocess.Popen(argv, cwd=self.stack.folder, stdin=subprocess.DEVNULL, text=True, **pipes) as haop:
            printed = []
            for line in haop.stdout:
                printed.append(line)
                if step in line and not line.startswith("  "):
                    yield haop
                    return
        raise AssertionError("".join(printed))

    def kill_after(self, step, *options):
        with self.returning_after(step, *options) as haop:
            haop.kill()


def printed_options(text):
    """Return the options of the first command with a target in a text."""
    return shlex.split(re.search(r"haop restore deployment (--to-\w+ [\w:.+-]+)", text)[1])


@cache
def _build_base():
    subprocess.run(("docker", "build", "--quiet", "--tag", BASE, "-"), input=_BASE, text=True, check=True)


@contextmanager
def running(step="protect", prepare=lambda _shop: None):
    """Yield the shop's first release with three uploads, after `haop protect` or `haop adopt`."""
    with plain() as stack:
        _build_base()
        shop = Shop(stack)
        try:
            stack.sql("CREATE TABLE schema_migrations (name text)")
            prepare(shop)
            shop.check_out(1)
            shop.up("--build")
            for _ in range(3):
                shop.order()
            ports = ("--first-port", str(support.free_ports(2))) if step == "adopt" else ()
            excluded = (f"--exclude=image of {name}" for name in ("db", *shop.others))
            stack.haop(step, "db", "--backup", str(stack.repository), *excluded, *ports, "--yes")
            yield shop
        finally:
            remove(stack)
            stack.docker("rmi", f"{stack.name}-web", code=None)
