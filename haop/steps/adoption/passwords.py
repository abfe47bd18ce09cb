"""The passwords of an adopted application. Its own variables decide them; otherwise `.env` does.

haop never writes such a password into `.env`, which is the operator's. It keeps it in the state directory. A new
password in `.env` is set as soon as the application has it, too.
"""

import logging
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.application import compose_project, logins
from haop.application.adoption_record import AdoptionRecord
from haop.clients.postgres import roles
from haop.clients.postgres.connection import BoundedConnection
from haop.core.cluster import Cluster, sessions
from haop.core.project import retired_passwords
from haop.core.project.audit import record
from haop.core.state.record import Record
from haop.core.state.records import replacement
from haop.core.state.records.passwords import HELD_PASSWORDS
from haop.errors import HaopError
from haop.model.config.sidecar_roles import adopted_service_of
from haop.model.settings import SUPERUSER
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.records import AGREED_PASSWORDS, RESTORED_VERIFIERS
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
_NAMES_A_SECRET = re.compile(r"(?i)pass|pwd|secret|^$")  # a file of `secrets` has no name here
_SECRET_BYTES = 4096


def application_passwords(cluster: Cluster) -> list[str]:
    """Return the values that may be passwords in the application's containers and Compose files."""
    adoption, variables = AdoptionRecord.read(cluster.project.root), []
    endpoint = cluster.runtime.containers(PrimaryEndpoint.name).inspect(PrimaryEndpoint.name)
    if endpoint:
        with connect_client() as docker:
            variables += docker.variables(endpoint)
    if adoption and adoption.override:
        with tolerated("the passwords in your Compose files are unknown", HaopError, OSError):
            found = compose_project.configuration(adoption.override.project)
            pairs = (pair for each in found["services"].values() for pair in each.get("environment", {}).items())
            variables += [(name, value.replace("$$", "$")) for name, value in pairs if value]
            variables += [
                ("", _read_secret(each["file"])) for each in found.get("secrets", {}).values() if "file" in each
            ]
    # A weak password may be such a word, too, as in DB_TYPE=postgres. It could then never be changed.
    spec = cluster.project.spec
    service = adopted_service_of(spec.sidecars[PrimaryEndpoint.name])
    words = {SUPERUSER, "postgresql", spec.owner, spec.database, service}
    own = ((name, value) for name, value in variables if value and not name.startswith("HAOP_"))
    return [
        *dict.fromkeys(
            logins.password_candidates(
                value for name, value in own if value not in words or _NAMES_A_SECRET.search(name)
            )
        )
    ]


def _read_secret(path: str) -> str:
    with suppress(OSError), Path(path).open(encoding="utf-8", errors="replace") as file:
        return file.read(_SECRET_BYTES).rstrip("\n")
    return ""


def reconcile(cluster: Cluster, *, may_set: bool) -> None:
    """Find which passwords the application uses for its roles, and record the passwords that differ from `.env`.

    With `may_set`, also set new passwords. One that the owner has set with ALTER ROLE stays, even if haop cannot
    find it: the application may keep it in a file.
    """
    if not (in_env := _env_passwords(cluster)):
        return
    if may_set:
        set_changed_passwords(cluster)
    with sessions.on_primary(cluster) as connection:
        stored, before = roles.verifiers(connection, in_env), cluster.accounts.held_passwords
        wanted = {role: in_env[role] for role in stored}
        differing = [role for role in stored if not roles.password_matches(stored[role], role, in_env[role])]
        unknown = set[str]()
        if differing or before:
            held = application_passwords(cluster)
            # Without its containers haop does not see the variables that the stack gets from a shell.
            is_down = not cluster.runtime.containers(PrimaryEndpoint.name).inspect(PrimaryEndpoint.name)
            for role in differing:
                stays = role in before and (
                    before[role] in held or not may_set or (is_down and in_env[role] not in held)
                )
                fallback = before[role] if stays else in_env[role]
                wanted[role] = next(
                    (each for each in held if roles.password_matches(stored[role], role, each)), fallback
                )
            # Older data, after a restore, may have the password of .env again; the application still has its own.
            for role in (before.keys() & stored.keys()) - {*differing}:
                if before[role] in held and in_env[role] not in held:
                    wanted[role] = before[role]
            own = _set_by_owner(cluster, {role: stored[role] for role in differing}, wanted)
            known = {role for role in own & before.keys() if roles.password_matches(stored[role], role, before[role])}
            # An application that has gone back to the password of .env gets that one.
            wanted |= {role: before[role] for role in known if in_env[role] not in held}
            unknown = own - known
        if may_set:
            wanted |= _after_lost_machine(cluster, stored, wanted)
        _store_if_changed(
            cluster, HELD_PASSWORDS, {role: each for role, each in wanted.items() if each != in_env[role]}
        )
        if may_set:
            due = {role: each for role, each in wanted.items() if role not in unknown}
            for role in _set_passwords(cluster, connection, due):
                if role in differing and stored[role] and not roles.password_matches(stored[role], role, wanted[role]):
                    _warn_of_reset(
                        role, "DATABASE_PASSWORD" if role == cluster.project.spec.owner else "POSTGRES_PASSWORD"
                    )


def _set_by_owner(cluster: Cluster, stored: Mapping[str, str], wanted: Mapping[str, str]) -> set[str]:
    """Return the roles that lack the wanted password although neither `.env` nor the data were replaced."""
    if replacement.pending(cluster.project):
        return set()
    agreed, in_env = _recorded(cluster, AGREED_PASSWORDS), _env_passwords(cluster)
    unchanged = (role for role in stored if stored[role] and agreed.get(role) == in_env[role])
    return {role for role in unchanged if not roles.password_matches(stored[role], role, wanted[role])}


def _after_lost_machine(cluster: Cluster, stored: Mapping[str, str], wanted: Mapping[str, str]) -> dict[str, str]:
    """Return the restored passwords that were reset, and that the application's variables have meanwhile.

    The record of the application's passwords is lost with its machine, and its files may arrive after the restore.
    """
    replaced, waiting = replacement.pending(cluster.project), _recorded(cluster, RESTORED_VERIFIERS)
    is_restored = bool(replaced and replaced.by == replacement.FROM_BACKUP)
    if not (is_restored or waiting):
        return {}
    held, owner = application_passwords(cluster), cluster.project.spec.owner
    if is_restored:
        reset = (
            role for role in stored if stored[role] and not roles.password_matches(stored[role], role, wanted[role])
        )
        waiting = {role: stored[role] for role in reset} | waiting
        if owner in wanted and owner not in waiting and wanted[owner] not in held:
            _LOG.warning(
                "no variable of your stack has the restored password of %s; if your application has a later one, "
                "write that as DATABASE_PASSWORD into haop's .env, then: haop up",
                owner,
            )
    known = waiting.keys() & stored.keys()
    found = {role: each for role in known for each in held if roles.password_matches(waiting[role], role, each)}
    _store_if_changed(cluster, RESTORED_VERIFIERS, {role: waiting[role] for role in known - found.keys()})
    return found


def _warn_of_reset(role: str, key: str) -> None:
    _LOG.warning(
        "the password of %s was replaced by the one that haop knows; if your application keeps another one in a "
        "file, it cannot log in: write that as %s into haop's .env, then: haop up",
        role,
        key,
    )


def set_changed_passwords(cluster: Cluster) -> None:
    """Give the roles on the primary the passwords that were changed in `.env`, if the application has them, too."""
    agreed = _recorded(cluster, AGREED_PASSWORDS)
    in_env = retired_passwords.without_retired(cluster.project, _env_passwords(cluster))
    if new := {role: each for role, each in in_env.items() if agreed.get(role, each) != each}:
        held = application_passwords(cluster)
        if due := {role: each for role, each in new.items() if each in held}:
            with sessions.on_primary(cluster) as connection:
                _set_passwords(cluster, connection, due)
            HELD_PASSWORDS.update(
                cluster.project, lambda known: known and {role: each for role, each in known.items() if role not in due}
            )


def rebuild_records(cluster: Cluster, stored: Mapping[str, str], earlier: Mapping[str, Sequence[str]]) -> None:
    """Rebuild the password records from the verifiers of a promoted follower.

    Records from this cluster's earlier time as the source would set the passwords back.

    Args:
        cluster: a follower whose node was promoted.
        stored: the verifier of each role.
        earlier: for each role, the passwords that the source's `.env` had before its present one.
    """
    in_env = {role: each for role, each in _env_passwords(cluster).items() if role in stored}
    before, held, agreed = cluster.accounts.held_passwords, {}, dict(in_env)
    for role, password in in_env.items():
        fits = partial(roles.password_matches, stored[role], role)
        known = [password, *earlier[role], *filter(None, [before.get(role)])]
        present = next(filter(fits, known), None) or next(filter(fits, application_passwords(cluster)), None)
        if present and present != password:
            held[role] = present
            if present in earlier[role]:
                agreed[role] = present
    _store_if_changed(cluster, HELD_PASSWORDS, held)
    _store_if_changed(cluster, AGREED_PASSWORDS, agreed)


def _env_passwords(cluster: Cluster) -> dict[str, str]:
    spec, found = cluster.project.spec, cluster.secrets
    if found.admin_user != SUPERUSER:
        return {spec.owner: found.database_password, SUPERUSER: found.postgres_password}
    return {} if spec.owner == SUPERUSER else {spec.owner: found.database_password}  # haop logs in as the former


def _set_passwords(cluster: Cluster, connection: BoundedConnection, passwords: Mapping[str, str]) -> Sequence[str]:
    """Set the roles' passwords, except for retired ones, and return the roles whose password has changed."""
    passwords = retired_passwords.without_retired(cluster.project, passwords)
    if changed := roles.ensure_passwords(connection, passwords):
        record(cluster.project, "change passwords", ", ".join(changed))
    agreed = {role: each for role, each in _env_passwords(cluster).items() if passwords.get(role) == each}
    if agreed:
        AGREED_PASSWORDS.update(cluster.project, lambda known: (known or {}) | agreed)
    return changed


def _recorded(cluster: Cluster, stored: Record[dict[str, str]]) -> dict[str, str]:
    return stored.read_if_intact(cluster.project) or {}


def _store_if_changed(cluster: Cluster, stored: Record[dict[str, str]], passwords: Mapping[str, str]) -> None:
    if passwords != _recorded(cluster, stored):
        stored.update(cluster.project, lambda _: dict(passwords))
