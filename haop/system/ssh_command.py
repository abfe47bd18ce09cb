"""Builds the command lines of ssh. Keys, aliases and jump hosts come from the user's own configuration."""

import os
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from haop.system.programs import run


@dataclass(frozen=True, slots=True)
class Destination:
    """A remote machine, as the command line of ssh names it."""

    login: str  # [USER@]HOST
    port: int | None = None

    def command(
        self, script: str, *, options: Sequence[str] = (), flags: Sequence[str] = (), control: Path | None = None
    ) -> tuple[str, ...]:
        """Return the ssh arguments that run a line of shell on the machine without any prompt.

        It has a connection of its own, unless `control` names the socket of a shared one.

        >>> shlex.join(Destination("ops@h1", 2222).command("df /", options=["ConnectTimeout=5"], flags=["-4"]))
        "ssh -o BatchMode=yes -o ControlPath=none -o ConnectTimeout=5 -4 -p 2222 -- ops@h1 'df /'"
        """
        arguments: list[str] = []
        for option in ("BatchMode=yes", f"ControlPath={control or 'none'}", *options):
            arguments += ["-o", option]
        return (*self._argv(*arguments, *flags), script)

    def request(self, control: Path, action: str, *flags: str) -> tuple[str, ...]:
        """Return the ssh arguments that tell a shared connection to `forward`, `cancel` or `exit`.

        >>> shlex.join(Destination("h1").request(Path("/run/h1"), "exit"))
        'ssh -O exit -o ControlPath=/run/h1 -- h1'
        """
        return self._argv("-O", action, "-o", f"ControlPath={control}", *flags)

    def command_for_hint(self, script: str) -> str:
        """Return the ssh command that an operator can type to run `script` on the machine.

        >>> Destination("ops@h1", 2222).command_for_hint("docker version")
        'ssh -p 2222 ops@h1 docker version'
        """
        return f"{shlex.join(('ssh', *self._port_flag(), self.login))} {script}"

    def settings(self) -> dict[str, str]:
        """Return ssh's effective configuration for the machine, by keyword in lower case, without connecting.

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
    """Return the environment variables with which ssh finds the user's keys, and the variables named in `more`."""
    return {name: os.environ[name] for name in ("HOME", "SSH_AUTH_SOCK", *more) if name in os.environ}
