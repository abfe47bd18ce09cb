"""A hint that asks for a command which changes the cluster. Decisions read its commands, never its text.

Any other hint is a plain string.

Two places search a whole message, and choose only words by it. `cluster/disks.py` looks for the system's text for a
full disk, which any program or log may have supplied. `monitoring/messages.py` recognises one kind of loss in a stored
finding, which has no field for it. Besides, `with_folder` adds `-C` to the commands in an adoption's hints.

Released versions have stored these texts, and haop reads them again, so their words must not change:

- "timeline N of the primary ends at LSN," in the mark of an unusable backup (`backup/repository.py`, and the store);
- "a file differs" in the same mark (take.sh);
- "--restart=" in `undo` of an adoption's record (`adoption/facts.py`);
- "from PostgreSQL N" in the event `upgrade` (`adoption/undo.py`);
- "HAProxy was killed" in the endpoint's log (`endpoint/findings.py`).
"""

import re
import shlex
from collections.abc import Iterable
from typing import Literal, Self

type Command = Literal["adopt", "drill", "failover", "rebuild", "rejoin", "restart", "restore", "switchover", "up"]
# Not "haop adopt again", which means the operator's own command.
_PROJECT_COMMAND = re.compile(
    r"(?<![\w/.-])haop (?=(?:adopt|psql) --|(?:backup|doctor|down|failover|follow|guard|logs|move|notify|rebuild"
    r"|rejoin|restart|status|switchover|up|upgrade)\b)"
)


class Hint(str):
    """The text of a hint, with the haop commands that it names.

    `includes` are the other hints that are part of the text.

    `+` keeps the commands. An f-string, JSON and a stored record have only the text.

    >>> clone = Hint("haop rebuild db2", "rebuild")
    >>> sorted(("first " + Hint(f"haop up, else {clone}", "up", includes=[clone])).commands)
    ['rebuild', 'up']
    """

    commands: frozenset[Command]

    def __new__(cls, text: str, *commands: Command, includes: Iterable[str | None] = ()) -> Self:
        hint = super().__new__(cls, text)
        hint.commands = frozenset(commands).union(*map(commands_of, includes))
        return hint

    def __add__(self, other: str) -> Hint:
        return Hint(f"{self}{other}", includes=[self, other])

    def __radd__(self, other: str) -> Hint:
        return Hint(f"{other}{self}", includes=[other, self])


class OnlyUp(Hint):
    """A hint that asks only for `haop up`, so that a command which includes `haop up` can replace it."""


def only_up(purpose: str | None = None) -> str:
    """Return the hint to run `haop up`, and nothing else.

    >>> only_up(), only_up("start it")
    ('haop up', 'start it: haop up')
    """
    return OnlyUp(f"{purpose}: haop up" if purpose else "haop up", "up")


def superuser_sql(*statements: str, node: str | None = None, database: str | None = None) -> str:
    """Return the `haop psql` command that runs SQL statements as the superuser.

    By default it runs on the primary, in the application's database.

    >>> print(superuser_sql("ANALYZE", "SELECT 'a'", node="db2", database="my shop"))
    haop psql --superuser db2 -d 'my shop' -c "ANALYZE" -c "SELECT 'a'"
    >>> print(superuser_sql('ANALYZE "$A"'))
    haop psql --superuser -c 'ANALYZE "$A"'
    """
    words = ["haop psql --superuser"]
    if node:
        words.append(node)
    if database:
        words += ["-d", shlex.quote(database)]
    for statement in statements:
        is_expanded = any(character in statement for character in '"$`!\\')
        words += ["-c", shlex.quote(statement) if is_expanded else f'"{statement}"']
    return " ".join(words)


def quote_identifier(name: str) -> str:
    """Quote a name for the SQL of a hint; always, because the name may be a keyword."""
    return '"' + name.replace('"', '""') + '"'


def sql_for_each(statement: str, names: Iterable[str]) -> str:
    """Return an SQL statement repeated for each name, with the quoted name filled in.

    >>> print(sql_for_each("DROP ROLE {0}", ["user", 'a"b']))
    DROP ROLE "user"; DROP ROLE "a""b"
    """
    return "; ".join(statement.format(quote_identifier(name)) for name in names)


def tablespace_removal(*names: str) -> str:
    """Return the steps that empty and drop tablespaces."""
    kinds = ("TABLE", "INDEX", "MATERIALIZED VIEW")
    moves = "; ".join(f"ALTER {kind} ALL IN TABLESPACE {{0}} SET TABLESPACE pg_default" for kind in kinds)
    return f"in each database: {sql_for_each(moves, names)}; then {sql_for_each('DROP TABLESPACE {0}', names)}"


def with_folder(hint: str, haop: str) -> str:
    """Return the hint for an operator outside the project's folder; `haop` is the beginning of each command.

    >>> with_folder("haop keeps it; haop adopt again, or: haop down, haop adopt --undo", "haop -C a")
    'haop keeps it; haop adopt again, or: haop -C a down, haop -C a adopt --undo'
    """
    text = _PROJECT_COMMAND.sub(lambda _: f"{haop} ", hint)
    return hint if text == hint else Hint(text, includes=[hint])


def in_folder(hint: str, folder: str) -> str:
    """Return the hint for an operator who is not in the stack's folder."""
    return f"in {shlex.quote(folder)}: " + hint


def commands_of(hint: str | None) -> frozenset[Command]:
    """Return the haop commands that a hint asks for; none for a plain string."""
    return hint.commands if isinstance(hint, Hint) else frozenset()
