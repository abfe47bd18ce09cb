"""The roles that haop logs in as, in every cluster."""

from dataclasses import replace

from haop.model import settings as session
from haop.postgres.connection import Login
from haop.postgres.roles import READER
from haop.project import Project, Secrets


class Accounts:
    """Logins with the passwords of `.env`, and with the cluster's CA certificate once it exists."""

    def __init__(self, project: Project, secrets: Secrets) -> None:
        self._spec = project.spec
        self._secrets = secrets
        self._authority = project.tls / "ca.crt"

    @property
    def admin(self) -> Login:
        """The superuser that is reserved for haop."""
        return Login(
            user="postgres",
            password=self._secrets.postgres_password,
            ca=self._authority if self._authority.exists() else None,
            session=session.superuser_settings(self._spec.postgres),
        )

    @property
    def reader(self) -> Login:
        """The read-only role for table contents: functions of the tables' owners run with only its privileges."""
        settings = session.session_settings(self._spec.postgres)
        return replace(self.admin, user=READER, password=self._secrets.reader_password, session=settings)

    @property
    def own_roles(self) -> tuple[str, ...]:
        """The roles that only haop connects as, without the replication role."""
        return "postgres", self._secrets.rewind_user, self._secrets.monitor_user, READER

    @property
    def application(self) -> Login:
        """The owner of the application's database, as the application connects."""
        return Login(
            user=self._spec.owner,
            password=self._secrets.database_password,
            database=self._spec.database,
            ca=self.admin.ca,
        )
