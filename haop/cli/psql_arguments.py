"""The arguments of `haop psql`: which are haop's, and which are psql's."""

import getopt
from collections.abc import Sequence
from dataclasses import dataclass, field

from haop.errors import Refused

# psql's options, in the notation of getopt. Only a table tells `-F ,` from `-x db2`.
_SHORT = "aAbc:d:eEf:F:h:HlL:no:p:P:qR:sStT:U:v:VwWxXz?01"
_LONG = [
    "command=", "csv", "dbname=", "echo-all", "echo-errors", "echo-hidden", "echo-queries", "expanded",
    "field-separator=", "field-separator-zero", "file=", "host=", "html", "list", "log-file=", "no-align",
    "no-password", "no-psqlrc", "no-readline", "output=", "password", "port=", "pset=", "quiet", "record-separator=",
    "record-separator-zero", "set=", "single-line", "single-step", "single-transaction", "table-attr=", "tuples-only",
    "username=", "variable=", "version",
]  # fmt: skip
_OWN_FLAGS = ["help", "primary", "standby", "superuser"]
_OWN_OPTIONS = {"-d": "--database", "--dbname": "--database", "--database": "--database"}
_OWN_OPTIONS |= {"-U": "--username", "--username": "--username"}


@dataclass
class PsqlArguments:
    """A command line, sorted by who reads it."""

    own: list[str] = field(default_factory=list)
    options: list[tuple[str, str | None]] = field(default_factory=list)  # in their order: -c and -f run in it
    unread: list[str] = field(default_factory=list)  # after `--`

    def has(self, *names: str) -> bool:
        """Return whether one of these options of psql is given before `--`."""
        return any(name in names for name, _ in self.options)

    def for_psql(self) -> list[str]:
        """Return the arguments that haop passes on to psql."""
        return [*(word for option in self.options for word in option if word is not None), *self.unread]


def split(arguments: Sequence[str]) -> PsqlArguments:
    """Read the arguments as psql does, so that `-tAc SQL` is three options.

    Raises:
        Refused: neither haop nor psql has an option, or it names a server.
    """
    cut = arguments.index("--") if "--" in arguments else len(arguments)
    words, found = [*arguments[:cut]], PsqlArguments(unread=[*arguments[cut + 1 :]])
    if words[-1:] == ["-h"]:  # without a host it is haop's option
        words[-1] = "--help"
    while words:
        try:
            options, words = getopt.getopt(words, _SHORT, [*_LONG, *_OWN_FLAGS, "database="])
        except getopt.GetoptError as error:
            raise Refused(error.msg, hint="to list the options of psql: haop psql '-?'") from None
        for name, value in options:
            _add(found, name, value)
        found.own += words[:1]
        del words[:1]
    return found


def _add(found: PsqlArguments, name: str, value: str) -> None:
    if name in {"-h", "--host", "-p", "--port"}:
        raise Refused(
            f"{name} is not needed: haop knows the address of each node",
            hint="omit it; for another node than the primary: haop psql NODE",
        )
    if name in _OWN_OPTIONS:
        found.own.append(f"{_OWN_OPTIONS[name]}={value}")
    elif name[2:] in _OWN_FLAGS:
        found.own.append(name)
    else:
        takes_value = f"{name[2:]}=" in _LONG if name.startswith("--") else f"{name[1]}:" in _SHORT
        found.options.append((name, value if takes_value else None))
