"""The roles and passwords of `.env`."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Self

from haop.errors import BadConfiguration
from haop.model.authentication import ADMIN, ADMIN_KEY, EXPORTER, POOLER, derived_password
from haop.model.config.table import did_you_mean

OF_MANAGED_NODES = ("postgres_password", "database_password", "rewind_user", "rewind_password")  # fields of `Secrets`
_READER = "haop_reader"
_UNUSABLE = {"\n": "a line break", "\r": "a line break", "\0": "a zero byte"}
_UNUSABLE_IN_NAMES = {**_UNUSABLE, "\\": "a backslash", ":": "a colon"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Secrets:
    """The contents of `.env`. Role names are not secret; passwords never appear in a repr."""

    replication_user: str
    rewind_user: str
    monitor_user: str
    postgres_password: str = field(repr=False)
    database_password: str = field(repr=False)
    replication_password: str = field(repr=False)
    rewind_password: str = field(repr=False)
    monitor_password: str = field(repr=False)
    values: Mapping[str, str] = field(repr=False, default_factory=dict)  # every key of the file
    cluster_id: str = ""  # not secret, but stored here so that a copy of the project keeps it

    @property
    def admin_user(self) -> str:
        """The superuser that haop logs in as."""
        return ADMIN if self.values.get(ADMIN_KEY) else "postgres"

    @property
    def admin_password(self) -> str:
        """The password of the superuser that haop logs in as."""
        return self.values.get(ADMIN_KEY) or self.postgres_password

    @property
    def own_roles(self) -> tuple[str, ...]:
        """The roles that haop and its services log in as."""
        return self.admin_user, self.replication_user, self.rewind_user, self.monitor_user, _READER, POOLER, EXPORTER

    @property
    def reader_password(self) -> str:
        """The password of haop_reader, which only haop uses. Derived from the superuser's, so it is not stored."""
        return derived_password(self.admin_password, _READER)

    @classmethod
    def from_environment(
        cls,
        values: Mapping[str, str | None],
        source: Path,
        unused_fields: Collection[str] = (),
        extra_keys: Iterable[str] = (),
        remedy: str = "",
    ) -> Self:
        """Build the secrets from the values of `.env`, where each field's key is its name in capitals.

        Args:
            values: the contents of the file.
            source: the file.
            unused_fields: fields to skip.
            extra_keys: other required keys.
            remedy: ends the hint for a missing field.

        Raises:
            BadConfiguration: a key is missing or empty.
        """
        keys = [f.name.upper() for f in fields(cls) if f.name not in {"values", *unused_fields}]
        for key in (*keys, *extra_keys):
            if not values.get(key):
                hint = f"add {key}=... to {source}{did_you_mean(key, [k for k in values if k not in keys])}"
                hint += remedy if key in keys else ""
                raise BadConfiguration(f"{source}: {key} is missing or empty", hint=hint)
            require_usable(source, key, str(values[key]))
        require_usable(source, ADMIN_KEY, values.get(ADMIN_KEY) or "")
        complete = {key: value or "" for key, value in values.items()}
        return cls(**dict.fromkeys(unused_fields, ""), **{key.lower(): complete[key] for key in keys}, values=complete)


def require_usable(source: Path, key: str, value: str) -> None:
    """Raise `BadConfiguration` if a value of `.env` has a character that a passfile cannot hold."""
    unusable = _UNUSABLE_IN_NAMES if key.endswith("_USER") else _UNUSABLE
    if problems := [name for letter, name in unusable.items() if letter in value]:
        raise BadConfiguration(f"{source}: {key} contains {problems[0]}", hint="choose a value without it")
