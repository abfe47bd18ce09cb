"""Finds the database logins in an application's Compose configuration, and checks whether the database accepts them.

Passwords are compared with the stored verifiers: a follower has no route on which the application could log in.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote

lazy from haop.clients.postgres import roles

_URL = re.compile(r"://(?P<user>[^:/@\s]+):(?P<password>\S*)@(?P<host>[\w.-]+)(:\d+)?(/(?P<database>[^?\s]*))?")
_CONNECTION_STRING = re.compile(r"(?i)\bpassword=(?:'([^']*)'|([^\s;&]+))")
_PASSWORD_NAME = re.compile(
    r"(?i)(^|[_.])(db|database|datasource|pg|postgres(ql|db)?|sql)[_.-]*(pass(word|wd)?|pwd)(_+file)?$"
)
_USER_NAME = re.compile(r"(?i)(^|[_.])(db|database|datasource|pg|postgres(ql|db)?|sql)[_.-]*user(_?name)?(_+file)?$")
_DATABASE_NAME = re.compile(r"(?i)(^|[_.]|pg)(db|database)([_.-]*name)?(_+file)?$")
_USER_KEY = re.compile(r"(?i)\buser(?: ?id|name)?='?([^\s;&']+)")
_DATABASE_KEY = re.compile(r"(?i)(?:\b(?:dbname|database)='?|postgresql://[^/]*/)([^\s;&?']+)")
# The image reads these only for a new database, and an env_file often gives them to every service.
INITDB_VARIABLES = ("POSTGRES_PASSWORD", "POSTGRES_PASSWORD_FILE")
_SECRET_BYTES = 4096
# A password in a URL, or in a connection string of libpq, JDBC or .NET.
_EMBEDDED = (re.compile(r"://[^:/@]*:(.+)@"), re.compile(r"(?i)\bpassword=([^\s;&]+)"))


@dataclass(frozen=True, slots=True)
class Login:
    """A password that a service has for the database."""

    service: str
    variable: str
    is_accepted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Credentials:
    """What a service's variables say about one login. Where they have several values, one may be of another server."""

    service: str
    variable: str
    passwords: tuple[str, ...] = field(repr=False)
    roles: tuple[str, ...] = ()
    databases: tuple[str, ...] = ()
    is_url: bool = False  # so the role is certain
    names_host: bool = True  # otherwise the service only depends on the database


def without_password(name: str, value: str) -> str:
    """Return a variable's value without any password for a database.

    >>> without_password("DATABASE_URL", "postgres://app:secret@db/shop"), without_password("DB_PASSWORD", "secret")
    ('postgres://app:@db/shop', '')
    """
    if _PASSWORD_NAME.search(name):
        return ""
    for pattern in _EMBEDDED:
        if match := pattern.search(value):
            value = value[: match.start(1)] + value[match.end(1) :]
    return value


def check_logins(config: Mapping[str, Any], database: str, verifiers: Mapping[str, str]) -> list[Login]:
    """Return the database logins in the services' configuration, each with whether its password is accepted.

    The list is empty if no password was found, as when the application keeps it in a file of its own format.

    Args:
        config: the merged Compose configuration.
        database: the adopted service.
        verifiers: of the roles that may log in.
    """
    variables = {name: variables_of(config, name) for name in config["services"]}

    def checked(login: Credentials) -> Login:
        if login.is_url:
            possible: Mapping[str, str] = {role: verifiers.get(role, "") for role in login.roles}
        else:
            possible = _verifiers_of_named_roles(variables[login.service], verifiers, login.roles)
        return Login(login.service, login.variable, _is_accepted(login.passwords, possible))

    if found := credentials(config, database):
        return [*map(checked, found)]
    for name in (name for name in variables if name != database):  # the variable may have any name
        for variable, value in variables[name].items():
            if _is_accepted(password_candidates([value]), _verifiers_of_named_roles(variables[name], verifiers)):
                return [Login(name, variable, is_accepted=True)]
    # That the database's own variable is right says nothing of the application.
    own = {variable: value for variable, value in variables[database].items() if value}
    return [login for login in map(checked, _in_variables(database, own, names_host=False)) if not login.is_accepted]


def credentials(config: Mapping[str, Any], database: str) -> list[Credentials]:
    """Return the logins that the other services of a Compose configuration have for the service `database`."""
    hosts, found = _host_names(config, database), list[Credentials]()
    for name, service in config["services"].items():
        if name == database:
            continue
        variables = variables_of(config, name)
        is_named = names_host(variables.values(), hosts)
        if in_addresses := [*_in_addresses(name, variables, hosts)]:
            found += in_addresses
        elif is_named or database in service.get("depends_on", ()):
            found += _in_variables(name, variables, names_host=is_named)
    return found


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


def names_host(values: Iterable[str], hosts: set[str]) -> bool:
    """Return whether one of the values is one of the hosts, or an address with it."""
    return any(word in hosts for value in values for word in re.findall(r"(?:^|//|[=@])([\w.-]+)", value))


def variables_of(config: Mapping[str, Any], name: str) -> dict[str, str]:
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


def _in_addresses(service: str, variables: Mapping[str, str], hosts: set[str]) -> Iterator[Credentials]:
    for variable, value in variables.items():
        if (url := _URL.search(value)) and url["host"] in hosts:
            password, role, database = url["password"], url["user"], url["database"]
            roles: tuple[str, ...] = (unquote(role),)
            databases: tuple[str, ...] = (unquote(database),) if database else ()
        elif (found := _CONNECTION_STRING.search(value)) and names_host([value], hosts):
            password, url = found[1] or found[2] or "", None
            roles, databases = tuple(_USER_KEY.findall(value)), tuple(_DATABASE_KEY.findall(value))
        else:
            continue
        # Only a URL is certain to be encoded. The likelier spelling comes first.
        spellings = (unquote(password), password) if "://" in value else (password, unquote(password))
        passwords = tuple(dict.fromkeys(spellings))
        yield Credentials(
            service=service, variable=variable, passwords=passwords, roles=roles, databases=databases, is_url=bool(url)
        )


def _in_variables(service: str, variables: Mapping[str, str], *, names_host: bool) -> Iterator[Credentials]:
    """Yield one login for all of a service's variables that are named like a database password."""

    def named(pattern: re.Pattern[str], of_image: Sequence[str]) -> list[str]:
        names = [name for name in variables if pattern.search(name)]
        return [name for name in names if name not in of_image] or names

    def values(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(dict.fromkeys(variables[name] for name in names))

    if names := named(_PASSWORD_NAME, INITDB_VARIABLES):
        yield Credentials(
            service=service,
            variable=", ".join(names),
            passwords=values(names),
            roles=values(named(_USER_NAME, ("POSTGRES_USER", "POSTGRES_USER_FILE"))),
            databases=values(named(_DATABASE_NAME, ("POSTGRES_DB", "POSTGRES_DB_FILE"))),
            names_host=names_host,
        )


def _verifiers_of_named_roles(
    variables: Mapping[str, str], verifiers: Mapping[str, str], roles: Iterable[str] = ()
) -> Mapping[str, str]:
    """Return the verifiers of these roles and of those that the variables name; all verifiers if there are none.

    Another role may still have the application's former password.
    """
    named = {*roles, *(value for name, value in variables.items() if "USER" in name.upper())}
    return {role: stored for role, stored in verifiers.items() if role in named} or verifiers


def _is_accepted(passwords: Iterable[str], verifiers: Mapping[str, str]) -> bool:
    return any(
        roles.password_matches(stored, role, password) for password in passwords for role, stored in verifiers.items()
    )
