"""A node's fence marker, and the seal that makes PostgreSQL itself refuse to start on fenced data. Pure.

Only haop and the node script read the marker, a file next to the data directory. But every server reads
`postgresql.auto.conf`. The seal is a line there that includes a file that does not exist: PostgreSQL refuses to start
and prints the file's name, which states the reason. The node script removes the line when the node becomes a standby,
or the primary again.
"""

from collections.abc import Callable

from haop.errors import HaopError
from haop.model.hint import Hint
from haop.model.status import replaced_data_error

FENCED, REJOIN, REINSTATE, REWINDING, REBUILD = "fenced", "rejoin", "reinstate", "rewinding", "rebuild"
# Fenced, and only a rebuild can make the node a standby. "stranded" is written by the node script, which has kept the
# WAL; "damaged" by a failover.
STRANDED, DAMAGED = "stranded", "damaged"
# Restored data are next to the node's data directory; the node will start on them as the primary.
RESTORED = "restored"
PUT_BACK = "put-back"  # the owner has put other files into an adopted volume; only the owner's decision ends it
UNKNOWN = "unknown"  # any other text: the node cannot be the primary, but nothing else follows
MAX_BYTES = 1024
_WORDS = {FENCED, REJOIN, REINSTATE, REWINDING, REBUILD, STRANDED, DAMAGED, RESTORED, PUT_BACK, UNKNOWN}

CONF = "postgresql.auto.conf"
NOTE = "FENCED.txt"
SEAL_PREFIX = "include 'FENCED by haop"


def parse(text: str) -> str:
    """Return the marker's text if it is valid, else "unknown": the servers' user can write anything into the file.

    >>> parse("rebuild fenced"), parse("fenced; rm -rf /"), parse("")
    ('rebuild fenced', 'unknown', 'unknown')
    """
    return text if text and all(word in _WORDS for word in text.split(" ")) else UNKNOWN


def is_rebuild(marker: str) -> bool:
    """Return whether a clone is to replace the data.

    >>> is_rebuild("rebuild"), is_rebuild("rebuild fenced"), is_rebuild("fenced")
    (True, True, False)
    """
    return marker.split(" ", maxsplit=1)[0] == REBUILD


def blocks_primary(marker: str) -> bool:
    """Return whether a node with this marker must not start as the primary; also true of an unknown text."""
    return marker not in {REINSTATE, RESTORED}


def is_rejoining(marker: str) -> bool:
    """Return whether a running node with this marker is about to become a standby and must not be stopped."""
    return marker in {REJOIN, REWINDING} or is_rebuild(marker)


def needs_rebuild(marker: str) -> bool:
    """Return whether only a rebuild can make the node a standby.

    >>> needs_rebuild("rewinding"), needs_rebuild("stranded"), needs_rebuild("fenced"), needs_rebuild("rebuild")
    (True, True, False, False)
    """
    return marker in {REWINDING, STRANDED, DAMAGED}


def requires_seal(marker: str, is_running: Callable[[], bool]) -> bool:
    """Return whether no server may run on the data: haop seals them and kills any server that runs there.

    Args:
        marker: the text of the marker.
        is_running: whether the node script or its server runs: it may be rewinding the data. Only called if needed.

    >>> requires_seal("fenced", lambda: True), requires_seal("rewinding", lambda: True)
    (True, False)
    >>> requires_seal("rewinding", lambda: False)
    True
    """
    return marker == FENCED or (needs_rebuild(marker) and not is_running())


def fenced(marker: str, *, damaged: bool = False) -> str:
    """Return the marker after a fence; the marks of an interrupted rewind and of a rebuild are kept.

    >>> fenced(""), fenced("fenced", damaged=True), fenced("rewinding"), fenced("rebuild rewinding")
    ('fenced', 'damaged', 'rewinding', 'rebuild rewinding')
    """
    if needs_rebuild(marker) or is_rebuild(marker) or marker == PUT_BACK:
        return marker
    return DAMAGED if damaged else FENCED


def readmitted(name: str, marker: str, *, rebuild: bool = False) -> str:
    """Return the marker that allows a node to start again, but only as a standby.

    >>> readmitted("db1", "fenced"), readmitted("db1", "fenced", rebuild=True), readmitted("db1", "", rebuild=True)
    ('rejoin', 'rebuild fenced', 'rebuild')

    Raises:
        HaopError: only a rebuild can make it a standby.
    """
    if marker == PUT_BACK:
        raise replaced_data_error(name)
    if is_rebuild(marker):
        return marker
    if rebuild:
        return f"{REBUILD} {marker}".strip()
    _require_usable(name, marker)
    if needs_rebuild(marker):
        raise HaopError(
            f"{name} cannot become a standby with its data: it can neither follow the primary nor be rewound",
            hint=Hint(f"clone it again: haop rebuild {name}", "rebuild"),
        )
    return REJOIN


def reinstated(name: str, marker: str) -> str:
    """Return the marker that allows a fenced node to start again in its former role.

    >>> reinstated("db1", "fenced")
    'reinstate'

    Raises:
        HaopError: an interrupted rewind left its data unusable; only a rebuild is possible.
    """
    _require_usable(name, before_rebuild(marker))
    return REINSTATE


def _require_usable(name: str, marker: str) -> None:
    if marker == PUT_BACK:
        raise replaced_data_error(name)
    if marker == REWINDING:
        raise HaopError(
            f"{name} cannot start: an interrupted pg_rewind left its data unusable",
            hint=Hint(f"clone it again: haop rebuild {name}", "rebuild"),
        )


def before_rebuild(marker: str) -> str:
    """Return the marker from before a rebuild; "" if there was none.

    >>> before_rebuild("rebuild rewinding"), before_rebuild("rebuild"), before_rebuild("fenced")
    ('rewinding', '', 'fenced')
    """
    return marker.removeprefix(REBUILD).strip() if is_rebuild(marker) else marker


def line(name: str) -> str:
    """Return the line for `postgresql.auto.conf` with which PostgreSQL refuses to start on fenced data.

    >>> print(line("db1"), end="")
    include 'FENCED by haop: another node may be primary; see FENCED.txt, or make it a standby: haop rejoin db1'
    """
    reason = f"another node may be primary; see {NOTE}, or make it a standby: haop rejoin {name}"
    return f"{SEAL_PREFIX}: {reason}'\n"


def note(name: str, marker: str) -> str:
    """Return the text of `FENCED.txt` in the data directory.

    Args:
        name: the node.
        marker: the file name of the fence marker next to the data directory.
    """
    return f"""haop has FENCED {name}: another node was promoted, or was about to be.

A server that starts on this data directory would be a second primary. Its new writes would be lost when {name} becomes
a standby of the other node. So a line in {CONF} prevents the start, and haop will kill any server here.

To use {name} again:

    haop rejoin {name}      make it a standby; WAL that only {name} has is kept, then rewound
    haop rebuild {name}     make it a standby with a new clone, if a rewind is not possible
    haop up               do what is needed, for all nodes

To start it by hand, only if no other node is or will become primary:

    1. stop the guard: haop guard stop
    2. delete the fence marker {marker} beside this directory
    3. delete the line that begins with {SEAL_PREFIX} from {CONF}
    4. delete this file
"""
