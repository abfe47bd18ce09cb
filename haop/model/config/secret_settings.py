"""PostgreSQL settings whose values are in `.env`. In `haop.toml` such a value is `${SERVER_SETTING_NAME}`.

`ClusterSpec.parameters` has only that reference, so no rendered file and no report gets the value by accident.
"""

import re
from collections.abc import Mapping

PREFIX = "SERVER_SETTING_"
FILE = "settings.conf"  # among the secrets of a node

_REFERENCE = re.compile(rf"\$\{{({PREFIX}\w+)\}}", re.ASCII)
_WORDS = "pass|pwd|secret|key|token|salt|credential"
_SECRET_NAME = re.compile(rf".*\..*({_WORDS}).*|ssl_passphrase_command")
_SECRET_VALUE = re.compile(rf"{_WORDS}|authorization|://[^/\s]*@|\s(-u|--user)[ =]?\S+:|[?&]sig=", re.IGNORECASE)
_SWITCH = re.compile(r"|on|off|true|false|yes|no", re.IGNORECASE)
_AMOUNT = re.compile(r"-?[\d.]{1,6} ?[a-zA-Z]{0,3}")
_OF_EXTENSION = re.compile(r"(pg_\w+|auto_explain|citus|cron|hnsw|ivfflat|pgaudit|plpgsql|postgis|timescaledb)\..*")


def is_secret(name: str, value: str) -> bool:
    """Return whether a setting may have a secret. An application's own may have one under any name."""
    if key_of(value) or _SWITCH.fullmatch(value):
        return False
    if _SECRET_NAME.fullmatch(name):
        return True
    if "." in name and not _OF_EXTENSION.fullmatch(name):
        return not _AMOUNT.fullmatch(value)
    return ("." in name or name.endswith(("_command", "_conninfo"))) and bool(_SECRET_VALUE.search(value))


def key_for(name: str) -> str:
    """Return the key of `.env` in which haop stores a setting.

    >>> key_for("app.jwt_secret")
    'SERVER_SETTING_APP__JWT_SECRET'
    """
    return PREFIX + name.upper().replace(".", "__")


def key_of(value: str) -> str | None:
    """Return the key of `.env` to which a value of `haop.toml` refers; None for an ordinary value."""
    return reference[1] if (reference := _REFERENCE.fullmatch(value)) else None


def split(settings: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """Return the settings with a reference in place of each secret, and the entries of `.env` for these references."""
    keys = {name: key_for(name) for name, value in settings.items() if is_secret(name, value)}
    references = {name: f"${{{key}}}" for name, key in keys.items()}
    return {**settings, **references}, {key: settings[name] for name, key in keys.items()}


def keys(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the key of `.env` for each parameter that has its value there."""
    return {name: key for name, value in parameters.items() if (key := key_of(value))}


def in_clear(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the parameters whose values are in `haop.toml` itself."""
    return {name: value for name, value in parameters.items() if not key_of(value)}


def resolved(parameters: Mapping[str, str], env: Mapping[str, str]) -> dict[str, str]:
    """Return all parameters with their real values, without those whose key `.env` lacks."""
    return in_clear(parameters) | {name: env[key] for name, key in keys(parameters).items() if key in env}
