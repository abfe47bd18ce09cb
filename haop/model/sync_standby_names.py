"""For whom commits wait: the value of `synchronous_standby_names`. Pure."""

from collections.abc import Callable, Collection, Iterable

ARCHIVE = "haop_archive"  # the archive's name as a receiver of WAL, and that of its slot; no node can have it


def quorum(names: Iterable[str]) -> str:
    """The value that lets a commit wait for any one of these standbys; with the archive, for all of these names.

    >>> quorum(["db3", "db2"])
    'ANY 1 ("db2", "db3")'
    >>> quorum(["haop_archive", "db2"])
    'ANY 2 ("db2", "haop_archive")'
    >>> quorum([])
    ''
    """
    quoted = [f'"{name}"' for name in sorted(names)]
    number = len(quoted) if f'"{ARCHIVE}"' in quoted else 1
    return f"ANY {number} ({', '.join(quoted)})" if quoted else ""


def possible(names: Collection[str], rank: Callable[[str], object] = str) -> frozenset[str]:
    """The names that commits can wait for: PostgreSQL cannot wait for the archive and any one of several standbys.

    >>> sorted(possible({"db2", "db3"})), sorted(possible({"db2", "db3", "haop_archive"}))
    (['db2', 'db3'], ['db2', 'haop_archive'])

    Args:
        names: of the standbys, and the archive.
        rank: the standby with the lowest one is taken.
    """
    if ARCHIVE not in names:
        return frozenset(names)
    return frozenset([ARCHIVE, *sorted({*names} - {ARCHIVE}, key=rank)[:1]])  # type: ignore[arg-type]
