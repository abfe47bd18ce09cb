"""Chooses the password of a role whose password may have changed since the target. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto

from haop.clients.postgres import roles
from haop.restore.access.clients import Clients, Password


class Age(Enum):
    """When a role has had the password that the application has."""

    ALWAYS = auto()  # it was only set again
    TODAY = auto()
    TARGET = auto()
    NEITHER = auto()


@dataclass(frozen=True, slots=True)
class Choice:
    password: Password
    age: Age


def choose(role: str, target: str, today: str, clients: Clients) -> Choice | None:
    """Return the password that the containers have for a role, given its two verifiers; None if they have none."""

    def best_known(passwords: Iterable[Password]) -> Choice | None:
        """Prefer a service that can log in today: one that a rotation has missed must not lock it out."""
        by_service: dict[str, Choice] = {}
        for password in (password for password in passwords if password.service not in by_service):
            was, is_now = (roles.password_matches(stored, role, password.value) for stored in (target, today))
            if was or is_now:
                age = Age.ALWAYS if was and is_now else Age.TARGET if was else Age.TODAY
                by_service[password.service] = Choice(password, age)
        current = (choice for service, choice in by_service.items() if service in clients.current)
        working = (choice for choice in current if choice.age is not Age.TARGET)
        return next(working, None) or next(iter(by_service.values()), None)

    # A login without a role may be of any, but one that names another role says nothing of this one.
    named = [login for login in clients.credentials if role in login.roles]
    logins = (*named, *(login for login in clients.credentials if not login.roles))
    if known := best_known(Password(login.service, value) for login in logins for value in login.passwords):
        return known
    # Only a login that names this server and this role, and no others, may bring a password that the role never had.
    certain = [login for login in named if login.names_host and login.roles == (role,) and "," not in login.variable]
    if len({login.passwords[0] for login in certain}) == 1:
        return Choice(Password(certain[0].service, certain[0].passwords[0]), Age.NEITHER)
    if known := best_known(clients.values):
        return known
    # If the owner has changed one of these too, today's password is meant. An unchanged one shows nothing.
    known = best_known(clients.initial)
    return known if known and known.age is not Age.TARGET else None


def verifier(role: str, choice: Choice, target: str, today: str, *, allows_md5: bool) -> str:
    """Return the verifier to store for a chosen password. MD5 stays where it may: an old driver knows nothing else."""
    known = {Age.TARGET: target, Age.NEITHER: ""}.get(choice.age, today)
    if roles.is_verifier(known):
        return known
    if allows_md5 and (known or today or target).startswith("md5"):
        return roles.md5_hash(role, choice.password.value)
    return roles.verifier(choice.password.value)
