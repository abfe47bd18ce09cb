"""The backend's parts besides its connections: test databases, `dbshell`, compilers."""

from collections.abc import Mapping
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db.backends.postgresql import client, creation, operations
from django.db.utils import OperationalError

from haop.django.config import MISSING

# Connection options that psql gets as environment variables.
_VARIABLES = {
    "target_session_attrs": "PGTARGETSESSIONATTRS",
    "connect_timeout": "PGCONNECT_TIMEOUT",
    "channel_binding": "PGCHANNELBINDING",
    "require_auth": "PGREQUIREAUTH",
}
# A key in the TEST settings of an alias, which Django's test runner passes to its processes.
UNDER_TEST = "HAOP"


class NoAddress(ImproperlyConfigured, OperationalError):
    """The database address is unknown. Commands that need no database still work, for example `makemigrations`."""


class Creation(creation.DatabaseCreation):
    """Test databases. Both aliases use the primary, because a standby would lack the latest writes.

    The kit is inactive in tests.
    """

    def create_test_db(self, *args: Any, **kwargs: Any) -> Any:
        """Mark the database as a test database before its migrations run."""
        self.connection.settings_dict["TEST"][UNDER_TEST] = True
        return super().create_test_db(*args, **kwargs)

    def set_as_test_mirror(self, primary_settings_dict: Mapping[str, Any]) -> None:
        """Use the same server and database as the other alias."""
        self.connection.settings_dict["TEST"][UNDER_TEST] = True
        self.connection.settings_dict.update(
            {key: primary_settings_dict[key] for key in ("NAME", "HOST", "PORT", "OPTIONS")}
        )


class Client(client.DatabaseClient):
    """`manage.py dbshell` connects to the same server as the alias."""

    @classmethod
    def settings_to_cmd_args_env(cls, settings_dict: Any, parameters: Any) -> Any:
        """Django's arguments and environment for psql, with more connection options."""
        require_address(settings_dict)
        argv, environment = super().settings_to_cmd_args_env(settings_dict, parameters)
        options = {variable: settings_dict["OPTIONS"].get(option) for option, variable in _VARIABLES.items()}
        return argv, {**(environment or {}), **{name: str(value) for name, value in options.items() if value}}


class Operations(operations.DatabaseOperations):
    """Uses the kit's compilers, which can repeat reads."""

    compiler_module = "haop.django.postgresql.compiler"


def require_address(settings: Mapping[str, Any]) -> None:
    """Check that `databases()` has found an address.

    Raises:
        NoAddress: no address was found.
    """
    if reason := settings["OPTIONS"].get(MISSING):
        raise NoAddress(reason)
