"""An ordinary user on a host of the lab: in the group docker, with a key for ssh and an installation of haop."""

import re
import shutil
import sys
import sysconfig
from pathlib import Path

import pytest

from tests import checkout
from tests.conftest import REQUIRED
from tests.journeys.owner import DOCKERD, Shell

BOOT = ("sh", str(Path(__file__).with_suffix(".sh")), *DOCKERD)


class Account(Shell):
    """The host must have started with `BOOT`. No other host sees the user's files."""

    def __init__(self, host, name, uid, folder):
        self.name, self.uid, self.home = name, uid, Path("/srv", name)
        super().__init__(host, self.home / folder)
        self.python = str(self.home / ".local/bin/python")

    @property
    def login(self):
        ids = (f"--reuid={self.uid}", f"--regid={self.uid}", "--init-groups")
        return (*self.host.inside, "setpriv", *ids, "--reset-env")

    @property
    def url(self):
        return f"ssh://{self.name}@{self.host.address}{self.folder}"

    def file(self, path="."):
        """Where the test finds a path of the host; a relative one begins in the shell's folder."""
        return self.host.folder / "own" / (self.folder / path).relative_to("/")

    def edit(self, path, pattern, replacement):
        text, count = re.subn(pattern, replacement, self.file(path).read_text(), flags=re.MULTILINE)
        assert count, f"{path} has no {pattern}"
        self.file(path).write_text(text)

    def put(self, source, path, *, without=()):
        """Copy a folder of this machine, and give it to the user."""
        shutil.copytree(source, self.file(path), symlinks=True, dirs_exist_ok=True, ignore=lambda *_: without)
        self.own(path)

    def write_files(self, texts):
        """Write files by their paths. Only the Compose file is for other users to read."""
        for path, text in texts.items():
            self.file(path).write_text(text)
            self.file(path).chmod(0o644 if path == "docker-compose.yml" else 0o600)
            self.own(path)

    def own(self, path):
        Shell(None, "/").run("chown", "--recursive", f"{self.uid}:{self.uid}", str(self.file(path)))

    def create(self):
        # At the top, because this machine may have a user with that number.
        self.edit("/etc/passwd", r"\A", f"{self.name}:*:{self.uid}:{self.uid}::{self.home}:/bin/sh\n")
        self.edit("/etc/group", r"^(docker:\w*:\d+:).*", rf"\1{self.name}\n{self.name}:x:{self.uid}:")
        lab, ssh = self.host.folder.parent, self.file(self.home / ".ssh")
        lab.chmod(0o711)  # sshd and ssh read the public keys as the user
        (lab / "id.pub").chmod(0o644)
        self.file().mkdir(parents=True)
        ssh.mkdir()
        shutil.copy(lab / "id", ssh)
        (ssh / "config").write_text("IdentityFile ~/.ssh/id\n")
        self.own(self.home)
        self._create_environment()

    def install(self, source=checkout.ROOT):
        """Install the haop of that source tree, in place of any other."""
        shutil.rmtree(self.file(self.home / "haop"), ignore_errors=True)
        of_release = ["compatibility"] if (source / "compatibility").is_dir() else []  # 0.6.0 needs that folder.
        for name in ("haop", "templates", "compose", *of_release):
            self.put(source / name, self.home / "haop" / name)

    def _create_environment(self):
        """Create a virtual environment with the tests' libraries, from the base interpreter that any user can run."""
        python = str(Path(sys.executable).resolve())
        self.run(python, "-m", "venv", "--without-pip", str(self.home / ".local"))
        environment = self.file(self.home / ".local")
        (packages,) = environment.glob("lib/python*/site-packages")
        (packages / "haop.pth").write_text(f"{self.home / 'haop'}\n{sysconfig.get_path('purelib')}\n")
        (environment / "bin/haop").write_text(f'#!/bin/sh\nexec {self.python} -P -m haop "$@"\n')
        (environment / "bin/haop").chmod(0o755)
        if self.attempt(self.python, "-c", "import psycopg").returncode:
            (pytest.fail if REQUIRED else pytest.skip)(f"another user cannot load haop's libraries with {python}")
