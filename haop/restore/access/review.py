"""Compares the roles, rules and settings of the target with today's, before a whole restore replaces the data."""

import shlex
from collections.abc import Iterator
from contextlib import closing

from haop.backup.recovery import Recovery
from haop.clients.postgres.connection import query
from haop.clients.postgres.roles import GROUP, password_matches
from haop.core.cluster import Cluster, sessions
from haop.core.project import ENV
from haop.errors import HaopError
from haop.model.authentication import ADMIN
from haop.model.settings import SUPERUSER
from haop.restore.access import clients, differences, passwords
from haop.restore.access.passwords import Age, Choice
from haop.restore.access.state import Access
from haop.restore.outcome import Remark, Verdict
from haop.system.progress import Progress

_CATALOGUES_WRITTEN = """SELECT extract(epoch FROM max((pg_stat_file(pg_relation_filepath(name))).modification))::float
    FROM unnest('{pg_authid, pg_db_role_setting}'::regclass[]) AS name"""


class Review:
    """One comparison. Its remarks name the differences; afterwards `due` has the verifiers that roles must get."""

    def __init__(self, cluster: Cluster, recovery: Recovery) -> None:
        self._cluster, self._recovery, self._spec = cluster, recovery, cluster.project.spec
        self.due: dict[str, str] = {}
        self.has_differences = False

    def of_recovered(self, *, are_lost: bool) -> Iterator[Remark]:
        """Compare the data that the recovery has staged. If today's `are_lost`, only the containers tell."""
        if not self._recovery.access:
            message = "the recovery has not read the target's passwords, rules and settings"
            yield Remark(Verdict.NOTE, message, "after an update of haop, it does so once you have run: haop up")
            return
        today = None
        if not are_lost:
            try:
                with sessions.on_primary(self._cluster) as session:
                    today = Access.read(session)
            except HaopError as error:
                yield Remark(Verdict.NOTE, f"today's passwords, rules and settings cannot be read: {error.message}")
        for remark in self._compare(Access.parse(self._recovery.access), today):
            self.has_differences = True
            yield remark

    def of_plan(self, progress: Progress) -> Iterator[Remark]:
        """Compare for a dry run. That takes a temporary recovery, unless nothing was written that could differ."""
        if not self._cluster.engine.observe().primary:
            return
        with sessions.on_primary(self._cluster) as session:
            today = Access.read(session)
            session.execute("CHECKPOINT")  # only then the files' times tell
            ((written_at,),) = session.execute(_CATALOGUES_WRITTEN).fetchall()
        backup = self._recovery.choice.backup
        has_later_settings = today.edited_at.get(differences.ALTER_SYSTEM, 0) >= int(backup.at.timestamp())
        if max(written_at, *today.edited_at.values()) < self._target_time and not (
            has_later_settings and self._cluster.deployment.manages_nodes
        ):
            return
        with (
            progress.step("recover a temporary copy, to compare its passwords, rules and settings") as say,
            closing(self._recovery.run(say, "access", query("backup/access"))) as output,
        ):
            target = Access.of_line(b"".join(output).decode())
        yield from self._compare(target, today)

    @property
    def _target_time(self) -> int:
        """The second of the target, or an earlier one. PostgreSQL gives the times of files in whole seconds."""
        choice = self._recovery.choice
        return int((self._recovery.route.time or choice.commit or choice.backup.ended).timestamp())

    def _compare(self, target: Access, today: Access | None) -> Iterator[Remark]:
        secrets, is_protected = self._cluster.secrets, not self._cluster.deployment.manages_nodes
        own = {*self._cluster.accounts.own_roles, secrets.replication_user, ADMIN, GROUP} - {SUPERUSER}
        if today:
            messages = (
                *differences.of_catalogue(target, today, own),
                *differences.of_files(target, today, self._target_time, keeps_alter_system=is_protected),
            )
            yield from (Remark(Verdict.NOTE, message) for message in messages)
            changed = {
                name: role.verifier
                for name, role in today.roles.items()
                if name in target.roles and target.roles[name].verifier != role.verifier
            }
            # Each recovery sets the password of haop's superuser again, with another salt.
            admin, password = secrets.admin_user, secrets.admin_password
            if admin in changed and all(
                password_matches(access.roles[admin].verifier, admin, password) for access in (target, today)
            ):
                del changed[admin]
            yield from self._of_changed_passwords(target, {name: changed[name] for name in changed.keys() - own})
        elif not self._recovery.choice.open_ended:  # else the target has the last passwords
            yield from self._of_lost_passwords(target, own)

    def _of_changed_passwords(self, target: Access, changed: dict[str, str]) -> Iterator[Remark]:
        found = clients.find(self._cluster) if changed else clients.Clients()
        for role, today in sorted(changed.items()):
            then, subject = target.roles[role].verifier, f"the password of {role} was changed after the target"
            if self._is_from_env(role):
                yield Remark(Verdict.NOTE, f"{subject}; the role gets the one in haop's {ENV}")
            elif choice := passwords.choose(role, then, today, found):
                self._make_due(role, choice, then, today)
                if choice.age is not Age.ALWAYS:
                    yield Remark(Verdict.NOTE, f"{subject}; the role gets {_described(choice)}")
            else:
                verdict = Verdict.UNKNOWN if role == self._spec.owner and self._spec.container else Verdict.NOTE
                message = f"{subject}, and no container of the application has it; {self._default(role, today)}"
                command = shlex.quote('\\password "{}"'.format(role.replace('"', '""')))
                yield Remark(verdict, message, f"if its clients have another one: haop psql --superuser -c {command}")

    def _of_lost_passwords(self, target: Access, own: set[str]) -> Iterator[Remark]:
        found = clients.find(self._cluster)
        named = {role for login in found.credentials for role in login.roles}
        for role in sorted((named & target.roles.keys()) - own):
            then = target.roles[role].verifier
            if then and not self._is_from_env(role) and (choice := passwords.choose(role, then, "", found)):
                self._make_due(role, choice, then, "")
                if choice.age is Age.NEITHER:
                    message = f"the role {role} gets the password that {choice.password.service} has, not the target's"
                    yield Remark(Verdict.NOTE, message)

    def _make_due(self, role: str, choice: Choice, target: str, today: str) -> None:
        allows_md5 = not self._cluster.deployment.manages_nodes
        self.due[role] = passwords.verifier(role, choice, target, today, allows_md5=allows_md5)

    def _is_from_env(self, role: str) -> bool:
        """Return whether each `haop up` gives the role its password of `.env`, whatever the containers have."""
        spec = self._spec
        if not self._cluster.deployment.manages_nodes:
            return False
        is_declared = role in {self._cluster.secrets.admin_user, *spec.roles}
        return is_declared or (role in {spec.owner, SUPERUSER} and not spec.application.shares_machine)

    def _default(self, role: str, today: str) -> str:
        """Return what becomes of a password about which the containers say nothing."""
        if not self._cluster.deployment.manages_nodes:
            return "the role keeps today's" if today else "the role gets the target's, because it has none today"
        if role in {self._spec.owner, SUPERUSER}:
            return f"the role gets the one that your Compose files or haop's {ENV} have"
        return "the role gets the target's"


def _described(choice: Choice) -> str:
    service = choice.password.service
    return {
        Age.TODAY: f"today's, which {service} has",
        Age.TARGET: f"the target's, which {service} has",
        Age.NEITHER: f"the one that {service} has, which is neither the target's nor today's",
    }[choice.age]
