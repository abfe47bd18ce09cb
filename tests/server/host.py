"""A host as in `hosts/lab.py` that is a whole server: it boots Debian 13 from its own disk. Needs root.

It has no network but loopback. Its folder /outside is one of this machine, and so loses nothing in a power cut.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from haop.system.programs import run
from haop.system.waiting import wait_until
from tests.server import kernel

BACKUPS = "/mnt/backups"
ROOT_DISK, BACKUP_DISK = "root.raw", "backups.raw"

# These act on the kernel, which is this machine's.
_DROPPED = "-sys_time,-sys_module,-sys_boot,-sys_rawio,-syslog,-audit_control,-audit_read,-mac_admin"
_CONFINED = ("/usr/bin/setpriv", f"--bounding-set={_DROPPED}", "env", "-i", "PATH=/usr/sbin:/usr/bin")
_SSH_OPTIONS = ("StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "BatchMode=yes", "LogLevel=error")
_SECONDS = 300


class Server:
    """One server: its folder, which has its two disks, and its init process."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.outside = folder, folder / "outside"
        cgroup = kernel.cgroup_of(folder)
        assert cgroup
        self._cgroup = cgroup
        self._process: subprocess.Popen[bytes] | None = None
        self._init_pid = 0
        self._backup_mount = BACKUPS

    @property
    def engine(self) -> str:
        """The server's Docker socket."""
        return f"unix://{self.path('/run/docker.sock')}"

    @property
    def inside(self) -> tuple[str, ...]:
        """The prefix that runs a command on the server, as root."""
        return ("nsenter", f"--target={self._init_pid}", "--mount", "--net", "--pid", "--uts", "--ipc", *_CONFINED)

    @property
    def login(self) -> tuple[str, ...]:
        """The prefix that runs a line of shell as the user ops, in a session that ends with it."""
        return (*self.inside, "ssh", *(f"-o{option}" for option in _SSH_OPTIONS), "ops@127.0.0.1")

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def path(self, path: str) -> Path:
        """A file of the running server."""
        return Path(f"/proc/{self._init_pid}/root{path}")

    def start(self, *, backup_mount: str = BACKUPS) -> None:
        """Boot the server, and wait until Docker has tried to start its containers."""
        self._cgroup.mkdir()
        self._backup_mount = backup_mount
        argv = (
            *("sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', self._cgroup),
            *("unshare", "--mount", "--net", "--uts", "--ipc", "--pid", "--cgroup", "--fork", "--kill-child"),
            *("bash", Path(__file__).with_name("boot.sh"), self.folder, backup_mount),
            *(*_CONFINED, "container=other", "/sbin/init"),
        )
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd="/", start_new_session=True
            )
        self._init_pid = wait_until(self._systemd, deadline=_SECONDS, waiting_for="the server's systemd")
        wait_until(self._has_booted, deadline=_SECONDS, pause=0.2, waiting_for="the server to boot")
        self.run("systemctl", "is-active", "docker")

    def _systemd(self) -> int | None:
        """Until process 1 is systemd, its files are this machine's, so nothing may run `inside`."""
        assert self._process
        assert self._process.poll() is None, (self.folder / "log").read_text()
        child = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text().strip()
        return int(child) if child and Path(f"/proc/{child}/comm").read_text() == "systemd\n" else None

    def _has_booted(self) -> bool:
        argv = (*self.inside, "systemctl", "is-active", "multi-user.target")
        return not subprocess.run(argv, check=False, capture_output=True).returncode

    def power_off(self) -> None:
        """Cut the power: all processes end at once, and both disks lose what was not flushed."""
        if self.is_on:
            try:
                if self._init_pid:  # else its boot was interrupted, and an error here would hide a Ctrl-C
                    kernel.freeze(self._cgroup)
                    kernel.discard_unflushed(self.path(self._backup_mount), self.folder / BACKUP_DISK)
                    kernel.discard_unflushed(self.path("/"), self.folder / ROOT_DISK)
            finally:
                self._end()

    def shut_down(self) -> None:
        """The first half of a reboot: systemd stops all services."""
        assert self._process
        subprocess.run((*self.inside, "systemctl", "poweroff"), check=False)  # the shutdown may kill it
        self._process.wait(_SECONDS)
        self._end()

    def _end(self) -> None:
        assert self._process
        kernel.remove(self.folder)
        self._process.wait()
        self._process, self._init_pid = None, 0  # another process may get the id

    def run(self, *argv: str) -> str:
        """The output of a program of the server, which runs as root and must succeed."""
        return run((*self.inside, *argv), timeout=_SECONDS).stdout.strip()

    def load(self, images: Sequence[str]) -> None:
        """Copy images from this machine's Docker to the server."""
        with subprocess.Popen(("docker", "save", *images), stdout=subprocess.PIPE) as saved:
            subprocess.run(("docker", "-H", self.engine, "load", "--quiet"), stdin=saved.stdout, check=True)


@contextmanager
def server_from(root_disk: Path, *others: Path) -> Iterator[Server]:
    """A server that is off, with a copy of that disk. Its backup disk and /outside are empty, or copies of `others`."""
    folder = Path(tempfile.mkdtemp(prefix=f"haop-server-{os.getpid()}-", dir="/var/tmp")).resolve()
    server = Server(folder)
    try:
        server.outside.mkdir()
        server.outside.chmod(0o777)
        run(("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,root_owner=1000:1000", str(folder / BACKUP_DISK), "8G"))
        for source, target in ((root_disk, folder / ROOT_DISK), *((each, folder) for each in others)):
            run(("cp", "--archive", "--sparse=always", str(source), str(target)), timeout=_SECONDS)
        yield server
    finally:
        try:
            server.power_off()
        finally:
            shutil.rmtree(folder)
