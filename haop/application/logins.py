"""Checks whether the database accepts the passwords in an application's Compose configuration.

Passwords are compared with the stored verifiers: a follower has no route on which the application could log in.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote

from haop.clients.postgres import roles

_URL = re.compile(r"://(?P<user>[^:/@\s]+):(?P<password>\S*)@(?P<host>[\w.-]+)")
_CONNECTION_STRING = re.compile(r"(?i)\bpassword=(?:'([^']*)'|([^\s;&]+))")
_PASSWORD_NAME = re.compile(
    r"(?i)(^|[_.])(db|database|datasource|pg|postgres(ql|db)?|sql)[_.-]*(pass(word|wd)?|pwd)(_+file)?$"
)
# The image reads these only for a new database, and an env_file often gives them to every service.
_INITDB_VARIABLES = ("POSTGRES_PASSWORD", "POSTGRES_PASSWORD_FILE")
_SECRET_BYTES = 4096
# A password in a URL, or in a connection string of libpq, JDBC or .NET.
_EMBEDDED = (re.compile(r"://[^:/@]*:(.+)@"), re.compile(r"(?i)\bpassword=([^\s;&]+)"))


@dataclass(frozen=True, slots=True)
class Login:
    """A password that a service has for the database."""

    service: str
    variable: str
    is_accepted: bool


def check_logins(config: Mapping[str, Any], database: str, verifiers: Mapping[str, str]) -> list[Login]:
    """Return the database logins in the services' configuration, each with whether its password is accepted.

    The list is empty if no password was found, as when the application keeps it in a file of its own format.

    Args:
        config: the merged Compose configuration.
        database: the adopted service.
        verifiers: of the roles that may log in.
    """
    services, hosts = config["services"], _host_names(config, database)
    others = {name: _variables(config, name) for name in services if name != database}
    found: list[Login] = []
    for name, variables in others.items():
        if in_addresses := [*_logins_in_addresses(name, variables, hosts, verifiers)]:
            found += in_addresses
        elif database in services[name].get("depends_on", ()) or _names_host(variables.values(), hosts):
            found += _logins_in_variables(name, variables, verifiers)
    if found:
        return found
    for name, variables in others.items():  # the variable may have any name
        for variable, value in variables.items():
            if _is_accepted(password_candidates([value]), _verifiers_of_named_roles(variables, verifiers)):
                return [Login(name, variable, is_accepted=True)]
    # That the database's own variable is right says nothing of the application.
    own = {variable: value for variable, value in _variables(config, database).items() if value}
    return [each for each in _logins_in_variables(database, own, verifiers) if not each.is_accepted]


def password_candidates(values: Iterable[str]) -> Iterator[str]:
    """Yield each value, and any password that it contains as a URL or a connection string."""
    for value in values:
        yield value
        for embedded in (found[1] for pattern in _EMBEDDED if (found := pattern.search(value))):
            yield from (embedded, unquote(embedded))


def _host_names(config: Mapping[str, Any], database: str) -> set[str]:
    service = config["services"][database]
    names = {database, service.get("container_name", database), service.get("hostname", database)}
    for network in service.get("networks", {}).values():
        names.update((network or {}).get("aliases", ()))
    return names


def _names_host(values: Iterable[str], hosts: set[str]) -> bool:
    return any(word in hosts for value in values for word in re.findall(r"(?:^|//|[=@])([\w.-]+)", value))


def _variables(config: Mapping[str, Any], name: str) -> dict[str, str]:
    """Return a service's variables and secrets, with a file's content in place of its name.

    Compose has read each env_file already.
    """
    service = config["services"][name]
    secrets = {}
    for secret in service.get("secrets", ()):
        declared = config["secrets"][secret["source"]]
        target = PurePosixPath("/run/secrets", secret.get("target") or secret["source"])
        if "file" in declared:
            secrets[target] = _read_secret(Path(declared["file"]))
        else:
            secrets[target] = os.environ.get(declared.get("environment", ""))
    variables = {target.name: content for target, content in secrets.items()}
    for variable, written in service.get("environment", {}).items():
        if written is None:
            continue
        value = written.replace("$$", "$")
        path = PurePosixPath(value.removeprefix("file://"))
        if path in secrets:
            value = secrets[path]
        elif "FILE" in variable.upper().split("_"):
            value = _read_mounted_file(service, path)
        variables[variable] = value
    return {variable: value for variable, value in variables.items() if value is not None}


def _read_mounted_file(service: Mapping[str, Any], path: PurePosixPath) -> str | None:
    """Return the content of a bind-mounted file; None if the file is unreadable, in a volume or in the image."""
    mounts = [mount for mount in service.get("volumes", ()) if path.is_relative_to(mount["target"])]
    nearest = max(mounts, key=lambda mount: len(mount["target"]), default=None)
    if not nearest or nearest["type"] != "bind":
        return None
    return _read_secret(Path(nearest["source"], path.relative_to(nearest["target"])))


def _read_secret(path: Path) -> str | None:
    with suppress(OSError):  # it may belong to the application's user
        if path.is_file():
            with path.open(encoding="utf-8", errors="replace") as file:
                return file.read(_SECRET_BYTES).rstrip("\n")
    return None


def _logins_in_addresses(
    service: str, variables: Mapping[str, str], hosts: set[str], verifiers: Mapping[str, str]
) -> Iterator[Login]:
    for variable, value in variables.items():
        if (url := _URL.search(value)) and url["host"] in hosts:
            role, password = unquote(url["user"]), url["password"]
            yield Login(service, variable, _is_accepted({password, unquote(password)}, {role: verifiers.get(role, "")}))
        elif (found := _CONNECTION_STRING.search(value)) and _names_host([value], hosts):
            password = found[1] or found[2] or ""
            yield Login(service, variable, _is_accepted({password, unquote(password)}, verifiers))


def _logins_in_variables(service: str, variables: Mapping[str, str], verifiers: Mapping[str, str]) -> Iterator[Login]:
    """Yield one login for all of a service's variables that are named like a database password.

    One accepted password is enough: the others may be those of another database.
    """
    names = [name for name in variables if _PASSWORD_NAME.search(name)]
    names = [name for name in names if name not in _INITDB_VARIABLES] or names
    if names:
        passwords = {variables[name] for name in names}
        yield Login(service, ", ".join(names), _is_accepted(passwords, _verifiers_of_named_roles(variables, verifiers)))


def _verifiers_of_named_roles(variables: Mapping[str, str], verifiers: Mapping[str, str]) -> Mapping[str, str]:
    """Return the verifiers of the roles that the variables name; all verifiers if they name none.

    Another role may still have the application's former password.
    """
    named = {value for name, value in variables.items() if "USER" in name.upper()}
    return {role: stored for role, stored in verifiers.items() if role in named} or verifiers


def _is_accepted(passwords: Iterable[str], verifiers: Mapping[str, str]) -> bool:
    return any(
        roles.password_matches(stored, role, password) for password in passwords for role, stored in verifiers.items()
    )
