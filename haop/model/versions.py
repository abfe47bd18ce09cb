"""What differs between the major versions of PostgreSQL, in one table. Code asks for a property, not for a number.

To add a version, add a row. `tests/core/postgres/test_versions.py` compares each row with a real server.
"""

from dataclasses import dataclass, replace

from haop.errors import Refused


@dataclass(frozen=True, slots=True)
class Change:
    """Functions or operator classes that give other results from a version on, so that stored ones are stale."""

    what: str
    functions: tuple[str, ...] = ()
    classes: tuple[str, ...] = ()
    spares_libc: bool = False  # databases whose locale provider is the C library
    uses_dictionary: bool = False  # it concerns text search, too, where a configuration has the dictionary unaccent
    characters: str = ""  # it concerns only tables with one of these, or with one that Unicode did not have before


# From the sections "Migration" of the release notes. The stemmers, the rules of unaccent and the characters are from
# comparing the versions, which tests/upgrade/test_results.py repeats.
TEXT_SEARCH = Change(
    "text search splits, folds or stems some words differently",
    ("to_tsvector", "json_to_tsvector", "jsonb_to_tsvector", "ts_lexize", "to_tsquery", "plainto_tsquery"),
)
_TRIGRAMS = Change(
    "pg_trgm takes letters from the locale provider",
    ("show_trgm",),
    ("gin_trgm_ops", "gist_trgm_ops"),
    spares_libc=True,
)
_UNACCENT = Change("unaccent has other rules", ("unaccent",), uses_dictionary=True)
_LTREE = Change("ltree folds the case of labels differently", classes=("gist_ltree_ops", "gist__ltree_ops"))
_PHONETIC = Change("fuzzystrmatch reads letters differently", ("soundex", "metaphone", "dmetaphone", "dmetaphone_alt"))
_UNICODE = Change(
    "its Unicode has more letters",
    (
        "lower", "upper", "initcap", "casefold", "normalize", "is_normalized", "unicode_assigned", "unaccent",
        "texticlike", "texticnlike", "textregexeq", "textregexne", "texticregexeq", "texticregexne", "regexp_replace",
    ),
)  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """A major version. Templates have it as `version`."""

    major: int
    # Binary formats.
    control_version: int  # PG_CONTROL_VERSION of pg_control.h
    min_recovery_offset: int  # of minRecoveryPoint in the control file
    wal_magic: int  # XLOG_PAGE_MAGIC of xlog_internal.h
    manifest_version: int  # of a base backup's manifest
    # Defaults.
    max_locks_per_transaction: int
    # What the server, its programs and its image have.
    require_auth: bool = False  # the option of libpq
    builtin_locale: bool = False  # it sorts the same on every machine, with any C library
    checkpointer_view: bool = False  # pg_stat_checkpointer; before, pg_stat_bgwriter counts checkpoints
    failover_slots: bool = False  # standbys can synchronise logical slots
    keeps_subscriptions: bool = False  # pg_upgrade from this version keeps their state
    login_triggers: bool = False  # and the setting event_triggers, which turns them off
    transaction_timeout: bool = False
    combines_by_links: bool = False  # pg_combinebackup --link
    reports_search_path: bool = False  # to the client, whenever it changes
    volume_above_data: bool = False  # in the official image: docker-library/postgres, pull request 1259
    changes: tuple[Change, ...] = ()  # since the version before, so each row names its own


# Each row has what changed since the one before.
_15 = Version(
    major=15,
    control_version=1300,
    min_recovery_offset=136,
    wal_magic=0xD110,
    manifest_version=1,
    max_locks_per_transaction=64,
)
_16 = replace(_15, major=16, wal_magic=0xD113, require_auth=True)
_17 = replace(
    _16,
    major=17,
    control_version=1700,
    wal_magic=0xD116,
    manifest_version=2,
    builtin_locale=True,
    checkpointer_view=True,
    failover_slots=True,
    keeps_subscriptions=True,
    login_triggers=True,
    transaction_timeout=True,
    changes=(_UNACCENT,),
)
_18 = replace(
    _17,
    major=18,
    control_version=1800,
    wal_magic=0xD118,
    combines_by_links=True,
    reports_search_path=True,
    volume_above_data=True,
    changes=(
        TEXT_SEARCH,
        _TRIGRAMS,
        _UNACCENT,
        _LTREE,
        replace(_UNICODE, characters=r"\u019b\u0264\u0363-\u036f\u1dd3-\u1de6"),
    ),
)
_19 = replace(
    _18,
    major=19,
    control_version=1905,
    min_recovery_offset=144,
    wal_magic=0xD122,
    max_locks_per_transaction=128,
    changes=(TEXT_SEARCH, _TRIGRAMS, _PHONETIC, replace(_UNICODE, characters=r"\u0295\ua7d3\ua7d5")),
)
VERSIONS = {each.major: each for each in (_15, _16, _17, _18, _19)}

POSTGRES_VERSIONS = tuple(VERSIONS)
SUPPORTED = f"{POSTGRES_VERSIONS[0]} to {POSTGRES_VERSIONS[-1]}"


class UnknownFormat(Refused):
    """A file has the format of a PostgreSQL that is not in the table."""

    def __init__(self, what: str, found: str) -> None:
        super().__init__(
            f"{what} has a format that haop does not know ({found}); it knows those of PostgreSQL {SUPPORTED}",
            hint="for a newer PostgreSQL, install a newer haop; data of a beta version need a dump and a restore",
        )


def nearest_version(major: int) -> Version:
    """Return the properties of the supported major version that is nearest to `major`.

    This is for a server that need not be haop's, such as one to adopt. Never take a binary format from it.

    >>> [nearest_version(major).major for major in (12, 17)]
    [15, 17]
    """
    return VERSIONS[min(max(major, POSTGRES_VERSIONS[0]), POSTGRES_VERSIONS[-1])]
