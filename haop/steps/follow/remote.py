"""Runs haop and Docker on the source's machine, through ssh. Only the set-up needs it."""

import json
import re
import shlex
import socket
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from haop.errors import CommandFailed, HostUnreachable, Refused
from haop.system.programs import stream, watch
from haop.system.ssh_command import Destination, environment

_URL = re.compile(r"ssh://(?P<login>(?:\w[\w.-]*@)?[A-Za-z0-9][\w.-]*)(?::(?P<port>\d{1,5}))?(?P<path>/[^\0\n]*)")
_OPTIONS = ("ConnectTimeout=10", "ServerAliveInterval=5")
# A command of ssh has no login's PATH. pipx installs into the second folder; the third is where haop is here.
_HAOP = 'PATH=$PATH:$HOME/.local/bin:$0; exec haop "$@"'
_DOCKER_ENV = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG")


@dataclass(frozen=True, slots=True)
class Remote:
    """The folder of a cluster on another machine."""

    url: str
    login: str
    port: str | None
    folder: str  # relative: to the user's home

    @classmethod
    def parse(cls, url: str) -> Self:
        """Parse ssh://[USER@]HOST[:PORT]/FOLDER; raise `Refused` for anything else.

        >>> Remote.parse("ssh://ops@first:2222/~/shop")
        Remote(url='ssh://ops@first:2222/~/shop', login='ops@first', port='2222', folder='./shop')
        """
        if not (found := _URL.fullmatch(url)) or not 0 < int(found["port"] or 22) < 2**16:
            hint = "name the user, the first machine and the folder there: haop follow ssh://ops@first/srv/shop"
            raise Refused("the source is not of the form ssh://USER@HOST/FOLDER", hint=hint)  # it may have a password
        return cls(url, found["login"], found["port"], re.sub(r"^/~(?=/|$)", ".", found["path"]))

    @property
    def host(self) -> str:
        return self.login.rpartition("@")[2]

    def address(self) -> str:
        """Return the name or address at which a container reaches the other machine.

        A container knows neither ssh's aliases nor /etc/hosts.

        Raises:
            Refused: the host has no IPv4 address, or is this machine's loopback interface.
        """
        name = self._destination.settings().get("hostname", self.host)
        try:
            address = socket.gethostbyname(name)
        except (OSError, UnicodeError) as error:
            hint = "the follower must reach it directly; name it by an IPv4 address"
            raise Refused(f"{name} has no IPv4 address that this machine knows", hint=hint) from error
        if address.startswith("127."):
            raise Refused(f"{name} is this machine", hint="run haop follow on the second machine")
        with suppress(OSError):
            if "." in name and name not in Path("/etc/hosts").read_text(encoding="utf-8").split():
                return name
        return address

    def ask(self, request: Mapping[str, Any], report: Callable[[str], None]) -> Any:
        """Run `haop follow --serve` on the other machine, and return the answer.

        The answer has secrets; the arguments have none.

        Raises:
            Refused: haop there has refused, or is missing.
            HostUnreachable: ssh has failed.
        """
        arguments = ("-C", self.folder, "follow", "--json", "--serve", json.dumps(request))
        argv = self._in_login_shell(_HAOP, str(Path(sys.executable).parent), *arguments)
        output = b""
        try:
            for chunk in stream(argv, report, environment=environment(*_DOCKER_ENV)):
                output += chunk
        except CommandFailed as error:
            raise self._explained(error, output) from error
        with suppress(IndexError, TypeError, ValueError):
            return dict(json.loads(output.splitlines()[-1]))  # a login script may have printed something
        hint = f"log in as {self.login}, and check that this prints a version: haop --version"
        raise Refused(f"haop on {self.host} has not answered", hint=hint)

    def fetch_image(self, image: str, report: Callable[[str], None]) -> None:
        """Copy an image to this machine's Docker.

        Raises:
            CommandFailed: with the last lines of its output.
        """
        save = shlex.join(self._in_login_shell('docker save "$0"', image))
        watch(("sh", "-c", f"{save} | docker load"), report, environment=environment(*_DOCKER_ENV))

    @property
    def _destination(self) -> Destination:
        return Destination(self.login, int(self.port) if self.port else None)

    def _in_login_shell(self, script: str, *arguments: str) -> tuple[str, ...]:
        return self._destination.command(shlex.join(("sh", "-lc", script, *arguments)), options=_OPTIONS)

    def _explained(self, error: CommandFailed, output: bytes) -> Exception:
        with suppress(IndexError, KeyError, ValueError):
            document = json.loads(output.splitlines()[-1])
            if "No such command" in document["error"]:
                return Refused(f"haop on {self.host} is too old", hint="install the same version on both machines")
            kind = Refused if document["exit_code"] in {2, 4} else CommandFailed
            is_no_project = re.match(r"no haop\.toml in|folder .* does not exist", document["error"])
            hint = "correct the folder in the URL" if is_no_project else f"on {self.host}: {document['hint']}"
            return kind(f"{self.host}: {document['error']}", hint=hint if is_no_project or document["hint"] else None)
        if error.returncode == 127:  # the shell's code for an unknown command
            return Refused(f"{self.login} has no command haop", hint="put it on the PATH of that user's login")
        hint = f"this must work without a question: {self._destination.command_for_hint('true')}"
        return HostUnreachable(f"ssh to {self.host} has failed: {error.reason}", hint=hint)
