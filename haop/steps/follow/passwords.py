"""The passwords of a follower: its data get them through the WAL, and its `.env` through the link. Either may be ahead.

A promotion therefore sets a password of `.env` only if the data have one that the source's `.env` had before it.
"""

import logging
import secrets
from collections.abc import Mapping, Sequence
from functools import partial

from haop.clients.postgres import roles
from haop.clients.postgres.connection import BoundedConnection
from haop.core.cluster import Cluster
from haop.core.engines import primary_setup
from haop.core.operations.apply import save_edits
from haop.core.project import ENV, Edit, env_file, retired_passwords
from haop.core.project.audit import record
from haop.core.state.records import pairing
from haop.core.state.records.pairing import PEER_FILES
from haop.model.authentication import ADMIN, ADMIN_KEY, passfile_line
from haop.model.config.sidecar import LINK_ADDRESS
from haop.model.service import State
from haop.model.settings import SUPERUSER
from haop.steps.follow import adoption_steps, peer_files

_LOG = logging.getLogger(__name__)
_PURPOSES = ("MONITOR", "REPLICATION", "REWIND")
# The first matching line counts. The file is in memory, and its folder is root's.
_PREPEND = r"""
others=$(grep -v "^$1:" "$HAOP_SECRETS/passfile") || exit 0
printf '%s\n' "$HAOP_LINES" "$others" >"$HAOP_SECRETS/passfile"
"""


def update_node_passfile(cluster: Cluster) -> None:
    """Give a node that does not stream the source's present passwords. It has them until its container restarts."""
    project, name = cluster.project, cluster.project.spec.nodes[0].name
    contact = pairing.read_contact(project.records)
    if not contact or contact.is_silent or (contact.own.position and contact.own.position.is_streaming):
        return
    own = cluster.secrets.values
    lines = _passfile_lines({**own, **peer_files.variables(project.records, PEER_FILES)})
    was_changed = lines != _passfile_lines(own) or bool(peer_files.earlier_passwords(project.records))
    if was_changed and cluster.runtime.state(name).state is State.RUNNING:
        argv = ("sh", "-c", _PREPEND, "sh", LINK_ADDRESS.host)
        cluster.runtime.containers(name).execute(name, *argv, variables={"HAOP_LINES": lines})


def _passfile_lines(variables: Mapping[str, str]) -> str:
    accounts = ((variables[f"{each}_USER"], variables[f"{each}_PASSWORD"]) for each in _PURPOSES)
    return "\n".join(passfile_line(LINK_ADDRESS, user, password) for user, password in accounts)


def reconcile(cluster: Cluster, primary: BoundedConnection) -> Cluster:
    """Make `.env` and the promoted data agree, without setting a password back. The caller applies a changed result.

    If the data have an unknown password, a role of the application keeps it, and one of haop's own gets a new one.
    Anybody may log in as postgres, so haop leaves that role alone, and creates its own superuser.
    """
    project, values = cluster.project, cluster.secrets.values
    haop_keys = _haop_keys(cluster)
    keys = {role: key for role, key in (_application_keys(cluster) | haop_keys).items() if values.get(key)}
    verifiers, known = roles.verifiers(primary, keys), peer_files.earlier_passwords(project.records)
    earlier = {role: known.get(keys[role], []) for role in verifiers}
    wanted = {role: values[keys[role]] for role in verifiers}
    unknown = _roles_with_unknown_password(verifiers, wanted, earlier, retired_passwords.read(project))
    if SUPERUSER in unknown and SUPERUSER in haop_keys:
        _LOG.warning("%s keeps its password from the other machine; haop logs in as %s instead", SUPERUSER, ADMIN)
        del haop_keys[SUPERUSER]
        haop_keys[ADMIN] = ADMIN_KEY
        unknown.append(ADMIN)
    retired_passwords.write(project, {role: wanted[role] for role in unknown if role not in haop_keys})
    if renewed := [haop_keys[role] for role in unknown if role in haop_keys]:
        cluster = _with_new_passwords(cluster, renewed)
    if ADMIN in haop_keys and ADMIN not in verifiers:
        primary.execute("SET synchronous_commit = local")  # there is no standby yet
        roles.ensure_superuser(primary, ADMIN, cluster.secrets.admin_password)
        record(project, "change roles", f"created {ADMIN}, which haop logs in as; its password is in {ENV}")
    due = {role: cluster.secrets.values[key] for role, key in keys.items()}
    if project.spec.application.service:
        adoption_steps.record_passwords(cluster, verifiers, earlier)
        due = {role: password for role, password in due.items() if role in haop_keys}
    if changed := roles.ensure_passwords(primary, retired_passwords.without_retired(project, due)):
        record(project, "change passwords", ", ".join(changed))
    for role in project.spec.roles:
        if role in unknown:
            _LOG.warning("%s keeps its password from the other machine; write it into %s as %s", role, ENV, keys[role])
    primary_setup.remember(project, cluster.secrets)
    return cluster


def _haop_keys(cluster: Cluster) -> dict[str, str]:
    found = cluster.secrets
    keys = {found.values[f"{each}_USER"]: f"{each}_PASSWORD" for each in _PURPOSES}
    return keys | {found.admin_user: ADMIN_KEY if found.admin_user == ADMIN else "POSTGRES_PASSWORD"}


def _application_keys(cluster: Cluster) -> dict[str, str]:
    spec = cluster.project.spec
    return {SUPERUSER: "POSTGRES_PASSWORD"} | {role: spec.password_key(role) for role in (spec.owner, *spec.roles)}


def _roles_with_unknown_password(
    verifiers: Mapping[str, str],
    wanted: Mapping[str, str],
    earlier: Mapping[str, Sequence[str]],
    retired: Mapping[str, str],
) -> list[str]:
    """Return the roles whose password in the data may be newer than the wanted one."""
    found = []
    for role, verifier in verifiers.items():
        replaceable = [] if retired.get(role) == wanted[role] else earlier[role]
        if not any(roles.password_matches(verifier, role, each) for each in (wanted[role], *replaceable)):
            found.append(role)
    return found


def _with_new_passwords(cluster: Cluster, keys: Sequence[str]) -> Cluster:
    changes = {key: secrets.token_hex(24) for key in keys}
    _LOG.warning("not all of haop's last passwords had arrived here; new in %s: %s", ENV, ", ".join(keys))
    return save_edits(cluster.edited(Edit(ENV, partial(env_file.with_values, changes=changes))))
