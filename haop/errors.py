"""The errors of haop, and their exit codes.

    HaopError                exit 1: failed while working
    ├── Refused              exit 2: nothing was changed
    │   └── BadConfiguration         names the file, the key and what was expected
    ├── CommandFailed        exit 1: an external program failed; with its last output
    ├── HostUnreachable      exit 1: a machine, or its Docker engine, does not answer
    ├── PrimaryChanged       exit 1: a failover has overtaken the command
    ├── DeadlineExceeded     exit 1: a timeout: what was awaited, and for how long
    ├── Degraded             exit 3: it works, but not as configured
    └── NoPrimary            exit 4: no primary, or two; a drill could not start

The message says what happened; the hint says what to do next. Any other exception is a bug in haop and shows its
traceback. Exit 5 is a verdict, not an error: a measurement or a comparison was not possible. `ConnectionFailed` never
reaches the CLI: observation turns it into `Unreachable`.
"""


class HaopError(Exception):
    """An error that an operator can act on."""

    exit_code = 1

    def __init__(self, message: str, *, hint: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint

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


class BadConfiguration(Refused):
    """A file of the project has an invalid value."""


class CommandFailed(HaopError):
    """An external program failed; the message has its last output."""


class PrimaryChanged(HaopError):
    """The guard has promoted a node that the command took for a standby."""

    def __init__(self, node: str) -> None:
        super().__init__(f"{node} has become the primary meanwhile", hint="see why: haop events; repeat the command")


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
