"""The offsite service's shell functions on a repository of made-up files."""

import gzip
import os
import shutil
import struct
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from haop.backup.repository import parse_lineages
from haop.core.project import rendering
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.conftest import REQUIRED

SIZE = 2**20
HEADER = struct.pack("=H30xI", 0xD116, SIZE)  # of a segment's first page
FIRST, SECOND, THIRD = "20260101T000000Z", "20260102T000000Z", "20260103T000000Z"
STEPS = """
mkdir "$state"; connect; said= failing=0
while read -r step <&3; do
    begun=$(date +%s); if eval "$step" >>log 2>&1 </dev/null; then echo ok; else echo; fi
done 3<&0
"""


def segment(number, timeline=1):
    return f"{timeline:08X}{number:016X}"


def wal(length):
    return HEADER + os.urandom(length).replace(b"\0", b"x")


class Machine:
    """A repository with one backup, and a shell that has the functions of its offsite service."""

    def __init__(self, folder, store, stack, **variables):
        self.folder, self.home, self._stack = folder, folder / "repository", stack
        self.environment = {
            "PATH": os.environ["PATH"],
            "HAOP_REPOSITORY": str(self.home),
            "HAOP_SECRETS": str(folder / "secrets"),
            "HAOP_STORE": f"{BUCKET}/shop",
            "HAOP_ENDPOINT": store.url,
            "HAOP_REGION": "",
            "HAOP_LIMIT": "0",
            "HAOP_KEEP": "1",
            **variables,
        }
        # For an empty password rclone encrypts with a fixed key. Deriving a key would take half the time of each call.
        for name, text in (("key_id", KEY_ID), ("key", KEY), ("password", "\n")):
            self.put(f"../secrets/{name}", text)
        script = rendering.offsite_script(in_container=False)
        self.put("../offsite.sh", script)
        self.put("../steps.sh", script.partition("# --- The commands.")[0] + STEPS)
        self.put("system_identifier", "7\n")
        self.put("segment_size", f"{SIZE}\n")
        self.back_up(FIRST, 1)

    def put(self, name, content):
        (path := (self.home / name).resolve()).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content.ljust(SIZE, b"\0"))

    def back_up(self, name, number, parent="-", data="data"):
        self.put(f"wal/{segment(number)}", wal(100))
        for file, content in (files := {"base.tar.gz": data, "backup_manifest": "data"}).items():
            self.put(f"backups/{name}/{file}", content)
        sums = subprocess.check_output(("cksum", *files), cwd=self.home / "backups" / name, text=True)
        self.put(f"backups/{name}/checksums", sums)
        self.put(f"backups/{name}.info", f"{name} {parent} 1 0/{number}00028 0/{number}00060 1 1767225600.5\n")

    def _open_shell(self):
        shutil.rmtree(self.folder / "state", ignore_errors=True)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        shell = subprocess.Popen(("sh", "steps.sh"), cwd=self.folder, env=self.environment, **pipes)
        self._shell = self._stack.enter_context(shell)

    def start(self, steps="copy_changes && copy_backups"):
        self._open_shell()
        self.run(f"choose_line && {steps}")
        return self

    def save(self, place):
        """Copy the machine's files and its service's variables, whose names are in lower case."""
        self.run("set | awk '/^[A-Za-z_0-9]+=/ { is_own = /^[a-z]/ } is_own' >variables")
        shutil.copytree(self.folder, place)

    def resume(self, place):
        """Go on where a machine with the same folder was saved, without a restart. Its files get the present time."""
        self._open_shell()
        self.run("true")  # the shell has made its folder
        shutil.copytree(place, self.folder, copy_function=shutil.copy, dirs_exist_ok=True)
        self.run(". ./variables")
        return self

    def run(self, step):
        self._shell.stdin.write(f"{step}\n")
        assert self._shell.stdout.readline() == "ok\n", self.log

    @property
    def log(self):
        return (self.folder / "log").read_text()

    def read(self, *arguments, code=0, **variables):
        shutil.rmtree(fetched := self.folder / "fetched", ignore_errors=True)
        fetched.mkdir()
        environment = {**self.environment, "HAOP_REPOSITORY": str(fetched), **variables}
        argv = ("sh", self.folder / "offsite.sh", *arguments)
        done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr
        return done.stderr if code else done.stdout

    def lines(self):
        return parse_lineages(self.read("list").splitlines())

    def assert_wal_is_stored(self, *before, line="original"):
        (self.folder / "state/listing.tar").unlink(missing_ok=True)  # or it would fetch what an earlier `list` saw
        self.read(*before, "fetch", line, segment(0))
        fetched = {path.stem: gzip.decompress(path.read_bytes()) for path in self.folder.glob("fetched/wal/*")}
        local = {path.name: path.read_bytes() for path in self.home.glob("wal/*")}
        assert [name for name in fetched | local if fetched.get(name) != local.get(name)] == []


@contextmanager
def running_store():
    if not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")
    with Store("127.0.0.1").running() as made:
        yield made


@pytest.fixture
def store():
    with running_store() as made:
        yield made


@pytest.fixture
def machine(tmp_path, store):
    with ExitStack() as stack:
        yield lambda name="first", **variables: Machine(tmp_path / name, store, stack, **variables)


def methods(store, first, step):
    store.requests.clear()
    first.run(step)
    return [method for method, _, _ in store.requests]
