"""Builds the command lines of ssh. Keys, aliases and jump hosts come from the user's own configuration."""

import os
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from haop.system.programs import run


@dataclass(frozen=True, slots=True)
class Destination:
    """A machine, as ssh is told it."""

    login: str  # [USER@]HOST
    port: int | None = None

    def command(
        self, script: str, *, options: Sequence[str] = (), flags: Sequence[str] = (), control: Path | None = None
    ) -> tuple[str, ...]:
        """Run a line of shell there, without any question.

        It has a connection of its own, unless `control` names the socket of a shared one.

        >>> shlex.join(Destination("ops@h1", 2222).command("df /", options=["ConnectTimeout=5"], flags=["-4"]))
        "ssh -o BatchMode=yes -o ControlPath=none -o ConnectTimeout=5 -4 -p 2222 -- ops@h1 'df /'"
        """
        arguments: list[str] = []
        for option in ("BatchMode=yes", f"ControlPath={control or 'none'}", *options):
            arguments += ["-o", option]
        return (*self._argv(*arguments, *flags), script)

    def request(self, control: Path, action: str, *flags: str) -> tuple[str, ...]:
        """Tell a shared connection to `forward`, `cancel` or `exit`.

        >>> shlex.join(Destination("h1").request(Path("/run/h1"), "exit"))
        'ssh -O exit -o ControlPath=/run/h1 -- h1'
        """
        return self._argv("-O", action, "-o", f"ControlPath={control}", *flags)

    def to_type(self, script: str) -> str:
        """The command for a hint.

        >>> Destination("ops@h1", 2222).to_type("docker version")
        'ssh -p 2222 ops@h1 docker version'
        """
        return f"{shlex.join(('ssh', *self._port_flag(), self.login))} {script}"

    def settings(self) -> dict[str, str]:
        """What ssh would use, by keyword in lower case. It does not connect.

        Raises:
            CommandFailed: ssh is missing, or rejects its configuration.
        """
        output = run(self._argv("-G"), environment=environment()).stdout
        return dict(line.partition(" ")[::2] for line in output.splitlines())

    def _argv(self, *arguments: str) -> tuple[str, ...]:
        return ("ssh", *arguments, *self._port_flag(), "--", self.login)

    def _port_flag(self) -> tuple[str, ...]:
        return ("-p", str(self.port)) if self.port else ()


def environment(*more: str) -> dict[str, str]:
    """The variables with which ssh finds the user's keys, and those named."""
    return {name: os.environ[name] for name in ("HOME", "SSH_AUTH_SOCK", *more) if name in os.environ}
