"""Backs up other data in the user's container, in a lineage that ends no other: see `templates/backup/provisional.sh`.

The backup service keeps the earlier backups, and the programs that restore them. Other data may need those of another
major version, so a second container runs the same script in the present image. That container ends with the service.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any

from haop.backup import repository
from haop.backup.config import Archive
from haop.clients.docker import companions, images
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.engine import run_inside, translate_errors
from haop.core.project import Secrets
from haop.errors import HaopError, Refused
from haop.model import settings
from haop.model.config.container import image_name
from haop.model.finding import Finding, Severity
from haop.model.hint import only_up
from haop.model.versions import SUPPORTED, VERSIONS
from haop.steps.protect import setup
from haop.steps.protect.server import ProtectedServer, is_running
from haop.system.clock import SYSTEM_CLOCK

_SERVER = "io.haop.server"  # This label has the lineage, and the start of the server that it is written from.
_FIRST_LOOK = timedelta(minutes=1)
_MAX_ARCHIVE_DELAY = timedelta(minutes=3)
# The image may have another user ID than the owner of the repository, as Alpine's has.
_AS_OWNER = """sed -i "s/^postgres:x:[0-9]*:/postgres:x:$(stat -c %u "$HAOP_REPOSITORY"):/" /etc/passwd
exec sh /etc/haop/backup.sh"""


def start(server: ProtectedServer, secrets: Secrets, postgres: int) -> None:
    """Set up a server that has other data, and start its backups unless they run. The earlier are of `postgres`.

    Raises:
        HaopError: the server or the backup service does not run, or the server cannot be backed up.
    """
    containers, database, service = server.containers, server.inspect(), server.containers.inspect(Archive.name)
    if not (database and is_running(database) and service and is_running(service)):
        raise HaopError("the container or the backup service does not run", hint="haop status")
    lineage, wal = server.provisional_lineage()
    if wal.major not in VERSIONS:
        raise Refused(f"the container has PostgreSQL {wal.major}; haop protects {SUPPORTED}", hint="update haop")
    address = " ".join(server.address_for_archive(database, wal))
    setup.add(server.client(), secrets)
    # The answers above must all be of the start in which the other data were found.
    if not server.examine().has_other_data or server.provisional_lineage()[1].started != wal.started:
        raise HaopError("the container was started again meanwhile", hint=only_up())
    label, name = f"{lineage} {address}", _name(containers)
    if (running := _inspect(containers)) and is_running(running) and running["Config"]["Labels"].get(_SERVER) == label:
        with translate_errors(f"give {name} the present passwords"):
            run_inside(containers.client, name, ("sh", "/etc/haop/backup.sh", "passwords"), user="0")
        return
    stop(containers)
    server.backup_script("use_provisional", lineage)
    image = images.nearest(containers, database)
    if wal.major != postgres:  # `haop copy` finds the image of each version by this name.
        containers.tag(image, image_name(containers.project, wal.major))
    companions.start(
        containers.client,
        name,
        service,
        image,
        ("sh", "-c", _AS_OWNER),
        environment=_environment(service, lineage, wal.major, address),
        labels={IDENTITY: containers.identity or "", _SERVER: label},
    )


def stop(containers: Containers) -> None:
    """End the provisional backups, if they run. What they have stored stays."""
    companions.remove(containers.client, _name(containers))


def runs(containers: Containers) -> bool:
    """Return whether the container of the provisional backups runs."""
    return is_running(_inspect(containers))


def findings(server: ProtectedServer) -> Iterator[Finding]:
    """Yield what the provisional lineage has of the other data, or why it has nothing."""
    now, running = SYSTEM_CLOCK.now(), _inspect(server.containers)
    lineage, _, printed = (server.backup_script("provisional_health") if running else "").partition("\n")
    health = repository.parse_health(printed.splitlines())
    started = running or server.inspect()
    is_new = started and now - datetime.fromisoformat(started["State"]["StartedAt"]) < _FIRST_LOOK
    is_archived = running and health.current and now - health.current < _MAX_ARCHIVE_DELAY
    log = f"docker logs {_name(server.containers)}"
    severity, hint = Severity.WARNING, f"see why: {log}"
    if running and health.backup_error:
        message = f"the backup of the other data has failed: {health.backup_error}"
    elif running and health.offsite_error:
        message, hint = f"the other data do not reach the store: {health.offsite_error}", "haop logs --node offsite"
    elif is_archived and health.restorable:
        severity, hint = Severity.INFO, "how to restore it: haop backup list"
        message = f"the other data are backed up in the provisional backup history {lineage}"
    elif is_archived or is_new:
        severity, message, hint = Severity.INFO, "the first backup of the other data is being taken", "haop backup list"
    elif running:
        message = "no WAL of the other data arrives"
    else:
        message, hint = "the other data are not backed up", only_up("start their backups, or see why they cannot start")
    yield Finding(code="provisional-backup", severity=severity, node=Archive.name, message=message, hint=hint)


def _name(containers: Containers) -> str:
    return f"{containers.project}-provisional"


def _inspect(containers: Containers) -> dict[str, Any] | None:
    return companions.inspect(containers.client, _name(containers))


def _environment(service: Mapping[str, Any], lineage: str, major: int, address: str) -> dict[str, str]:
    """Return the variables of the inspected backup service, directed at a provisional lineage and its server."""
    variables = dict(line.partition("=")[::2] for line in service["Config"]["Env"] if line.startswith("HAOP_"))
    version = VERSIONS[major]
    return {
        **variables,
        "HAOP_REPOSITORY": f"{variables['HAOP_REPOSITORY']}/former/{lineage}",
        "HAOP_CLUSTER": variables["HAOP_SECRETS"],  # The record of the repository's mount stays the service's.
        "HAOP_TIMES": variables["HAOP_TIMES"] or "03:00",  # `haop backup` takes no backup of other data.
        "HAOP_SERVER": address,
        "HAOP_MAJOR": str(major),
        "HAOP_MANIFEST_VERSION": str(version.manifest_version),
        "HAOP_REQUIRE_AUTH": "yes" if version.require_auth else "",
        "HAOP_LOGIN_TRIGGERS": "yes" if version.login_triggers else "",
        "HAOP_SESSION": settings.libpq_options(settings.session_settings(major)),
    }
