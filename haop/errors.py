"""The errors of haop, and their exit codes.

    HaopError                exit 1: failed while working
    ├── Refused              exit 2: nothing was changed
    │   └── BadConfiguration         names the file, the key and what was expected
    ├── CommandFailed        exit 1: an external program failed; with its last output
    ├── HostUnreachable      exit 1: a machine, or its Docker engine, does not answer
    ├── PrimaryChanged       exit 1: a failover has overtaken the command
    ├── NodeEnded            exit 1: a node has exited instead of starting
    ├── DeadlineExceeded     exit 1: a timeout: what was awaited, and for how long
    ├── Degraded             exit 3: it works, but not as configured
    └── NoPrimary            exit 4: no primary, or two; a drill could not start

The message says what happened; the hint says what to do next. Any other exception is a bug in haop and shows its
traceback. Exit 5 is a verdict, not an error: a measurement or a comparison was not possible. Observation turns
`ConnectionFailed` into `Unreachable`; one that ends a command has exit 1.
"""


class HaopError(Exception):
    """An error that an operator can act on. `output` is what another program has said, without haop's words."""

    exit_code = 1

    def __init__(self, message: str, *, hint: str | None = None, output: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.output = output

    @property
    def reason(self) -> str:
        """What another message quotes of this error."""
        return self.output or self.message

    def __str__(self) -> str:
        return self.message


class Refused(HaopError):
    """The request was refused before it started; nothing was changed."""

    exit_code = 2


class OtherVersion(Refused):
    """An image or a folder has another major version of PostgreSQL than is wanted."""

    def __init__(self, message: str, *, hint: str, found: int) -> None:
        super().__init__(message, hint=hint)
        self.found = found


class SettingsRejected(Refused):
    """PostgreSQL does not accept the rendered `postgresql.conf`."""

    def __init__(self, reason: str, *, unknown_parameter: str | None) -> None:
        hint = "correct [postgres.parameters] or [postgres.sizing] in haop.toml"
        super().__init__(f"PostgreSQL rejects its settings: {reason}", hint=hint)
        self.unknown_parameter = unknown_parameter


class BadConfiguration(Refused):
    """A file of the project has an invalid value."""


class CommandFailed(HaopError):
    """An external program failed; the message has its last output."""

    returncode: int | None = None  # of the program, if it has ended by itself


class PrimaryChanged(HaopError):
    """The guard has promoted a node that the command took for a standby."""

    def __init__(self, node: str) -> None:
        super().__init__(f"{node} has become the primary meanwhile", hint="see why: haop events; repeat the command")


class NodeEnded(HaopError):
    """A node has exited while a command waited for it. The guard may have started it again since."""

    def __init__(self, node: str, message: str, *, hint: str) -> None:
        super().__init__(message, hint=hint)
        self.node = node


class DeadlineExceeded(HaopError):
    """A wait timed out."""


class ConnectionFailed(HaopError):
    """A server did not answer or refused the connection; the message has the reason in one line."""


class HostUnreachable(HaopError):
    """A machine, or its Docker engine, does not answer: the state of its services is unknown."""


class Degraded(HaopError):
    """The cluster works, but not as configured."""

    exit_code = 3


class NoPrimary(HaopError):
    """The cluster has no primary, has more than one, or is not healthy enough for a drill."""

    exit_code = 4
