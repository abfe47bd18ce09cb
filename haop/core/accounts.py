"""The roles that haop logs in as, in every cluster."""

import shlex
from collections.abc import Collection
from dataclasses import replace

from haop.clients.postgres.connection import Login, Sessions
from haop.clients.postgres.roles import READER
from haop.core.project import CONFIG, ENV, Project, Secrets, require_usable
from haop.core.state.records.passwords import HELD_PASSWORDS
from haop.errors import BadConfiguration, Refused
from haop.model import settings
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint
from haop.model.text import plural


class Accounts:
    """Logins with the passwords of `.env`, and with the cluster's CA certificate once it exists."""

    def __init__(self, project: Project, secrets: Secrets) -> None:
        self._spec = project.spec
        self._secrets = secrets
        self._env = project.root / ENV
        self._authority = project.tls / "ca.crt"
        self._project = project
        self.sessions = Sessions()  # the superuser's
        self.certified: Login | None = None  # stands in for `admin` while the servers admit its certificate

    @property
    def admin(self) -> Login:
        """The superuser that is reserved for haop."""
        return self.certified or Login(
            user=self._secrets.admin_user,
            password=self._secrets.admin_password,
            ca=self._authority if self._authority.exists() else None,
            tries_tls=not self._spec.deployment.manages_nodes,
            session=settings.superuser_settings(self._spec.postgres),
        )

    @property
    def reader(self) -> Login:
        """The read-only role for table contents: functions of the tables' owners run with only its privileges."""
        session = settings.session_settings(self._spec.postgres)
        return replace(self.admin, user=READER, password=self._secrets.reader_password, session=session)

    @property
    def own_roles(self) -> tuple[str, ...]:
        """The roles that only haop connects as, without the replication role."""
        return self._secrets.admin_user, self._secrets.rewind_user, self._secrets.monitor_user, READER

    @property
    def application(self) -> Login:
        """The owner of the application's database, as the application connects.

        haop does not know the owner's password in a protected container. There the login is haop's superuser in the
        owner's role, so it must run only haop's own statements: any function of the owner could reset the role.
        """
        if not self._spec.deployment.manages_nodes:
            session = {**self.admin.session, "role": self._spec.owner}
            del session["default_transaction_read_only"]
            return replace(self.admin, database=self._spec.database, session=session)
        return Login(
            user=self._spec.owner,
            password=self.held_passwords.get(self._spec.owner, self._secrets.database_password),
            database=self._spec.database,
            ca=self.admin.ca,
        )

    def declared(self, database: str, role: str) -> Login:
        """Return the login with which the application connects to a database as a role of `haop.toml`.

        Raises:
            Refused: the role is not declared, or has no password.
        """
        self.require_declared(role)
        password = self.held_passwords.get(role) or self.passwords([role])[role]
        return Login(user=role, password=password, database=database, ca=self.admin.ca)

    def require_declared(self, role: str) -> None:
        """Raise `Refused` unless `haop.toml` has the role."""
        if role not in (known := (self._spec.owner, *self._spec.roles)):
            hint = Hint(f"declare it under [[roles]], then: haop up; declared: {', '.join(known)}", "up")
            raise Refused(f"{CONFIG} has no role {role!r}{did_you_mean(role, known)}", hint=hint)

    def passwords(self, roles: Collection[str]) -> dict[str, str]:
        """Return the passwords of declared roles.

        They are checked only here, so that a missing one cannot hinder a failover.

        Raises:
            BadConfiguration: names each key that `.env` lacks.
        """
        keys, values = {role: self._spec.password_key(role) for role in roles}, self._secrets.values
        if missing := [key for key in keys.values() if not values.get(key)]:
            lines = " ".join(f'"{key}=$(openssl rand -hex 24)"' for key in missing)
            raise BadConfiguration(
                f"{self._env}: {' and '.join(missing)} {plural(len(missing), 'is', 'are')} missing or empty",
                hint=f"if the role exists, add its password; for a new one: "
                f"printf '\\n%s\\n' {lines} >> {shlex.quote(str(self._env))}",
            )
        for key in keys.values():
            require_usable(self._env, key, values[key])
        return {role: values[key] for role, key in keys.items()}

    @property
    def known_passwords(self) -> dict[str, str]:
        """The passwords of the owner and of the further roles, as far as `.env` has them."""
        values, roles = self._secrets.values, (self._spec.owner, *self._spec.roles)
        known = {role: password for role in roles if (password := values.get(self._spec.password_key(role)))}
        return known | self.held_passwords

    @property
    def held_passwords(self) -> dict[str, str]:
        """The passwords that an adopted application has in its own variables, where they differ from `.env`."""
        if self._spec.application.shares_machine:
            return HELD_PASSWORDS.read_if_intact(self._project) or {}
        return {}
