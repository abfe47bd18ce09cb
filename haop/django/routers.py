"""The database router: chooses an alias for each read and write."""

from typing import Any

from django.db.models import Model

from haop.django import conf, reading
from haop.django.config import DEFAULT, REPLICA

_OWN_ALIASES = {None, DEFAULT, REPLICA}  # None: the object is not saved yet


class DatabaseFailoverRouter:
    """Writes use the primary. Reads use it, too, unless the application asks for a standby or there is no primary.

    It does not decide about objects of other databases, nor about migrations: both aliases are one database, and a
    migration on a standby fails.
    """

    def __init__(self) -> None:
        self._apps = frozenset(conf.value("HAOP_REPLICA_APPS"))

    def db_for_read(self, model: type[Model], instance: Model | None = None, **hints: Any) -> str | None:
        """The alias that `reading.alias_for` chooses. Related objects of an object from a standby use a standby."""
        if _is_from_other_database(instance):
            return None
        from_replica = instance is not None and instance._state.db == REPLICA  # noqa: SLF001 - Django documents `_state.db`
        asked = from_replica or reading.REPLICA_HINT in hints or model._meta.app_label in self._apps  # noqa: SLF001
        return reading.alias_for(asked=asked)

    def db_for_write(self, model: type[Model], instance: Model | None = None, **_: Any) -> str | None:
        return None if _is_from_other_database(instance) else DEFAULT

    def allow_relation(self, one: Model, other: Model, **hints: Any) -> bool | None:
        """Allow relations between both aliases: they are one database."""
        return True if {one._state.db, other._state.db} <= {DEFAULT, REPLICA} else None  # noqa: SLF001


def _is_from_other_database(instance: Model | None) -> bool:
    """Whether an object is from another database: Django then continues to use that one."""
    return instance is not None and instance._state.db not in _OWN_ALIASES  # noqa: SLF001
