"""`haop restore --table` and `--schema`: tables as they were, beside those of today."""

from collections.abc import Mapping, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass, replace

from haop.backup.move_back import MoveBack, move_back, quoted
from haop.backup.recovery import Recovery
from haop.errors import HaopError, NoPrimary, Refused
from haop.model import session
from haop.model.service import Endpoint
from haop.model.sync_standby_names import ARCHIVE
from haop.operations.cluster import Cluster
from haop.postgres import filling, live_objects, loading_role
from haop.postgres.connection import Login, connected
from haop.postgres.loading_role import Loader
from haop.postgres.manifest import Item, Manifest
from haop.postgres.printed import Printed
from haop.project.audit import audited
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_CATALOG_SECONDS = 120.0


@dataclass(frozen=True, slots=True)
class Wish:
    """What is to be restored."""

    tables: Sequence[tuple[str, str]]  # schema and name
    schemas: Sequence[str]
    database: str

    def __str__(self) -> str:
        return ", ".join([*map(".".join, self.tables), *(f"schema {name}" for name in self.schemas)])


@dataclass(frozen=True, slots=True)
class Restored:
    """What was brought back."""

    manifest: Manifest
    tables: Sequence[tuple[Item, int]]  # with the number of rows; a partitioned table counts as one
    owner: str
    left_out: Mapping[str, Sequence[str]]
    way_back: MoveBack


def destination(cluster: Cluster, wish: Wish) -> Endpoint:
    """The primary.

    Raises:
        NoPrimary: there is none.
        Refused: it does not have the database, or its commits wait for a standby that is away.
    """
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    if cluster.project.spec.sync_strict and not primary.server.confirming - {ARCHIVE}:
        raise Refused("no synchronous standby: the restored tables could not be committed", hint="start one: haop up")
    with connected(primary.endpoint, cluster.accounts.admin) as link:
        if not live_objects.has_database(link, wish.database):
            name = quoted(wish.database, live_objects.names(link, []).keywords)
            hint = f"create it in haop psql --superuser -d postgres: CREATE DATABASE {name} OWNER <its owner>;"
            raise Refused(f"the cluster has no database {name} to restore into", hint=hint)
    return primary.endpoint


def execute(cluster: Cluster, recovery: Recovery, wish: Wish, progress: Progress) -> Restored:
    """Recover a backup in a place of its own, and copy the tables from there into a new schema, with what they need.

    Raises:
        NoPrimary: there is no primary to copy them to.
        Refused: the cluster does not have the database.
        HaopError: it failed; nothing was changed, unless the hint says what to drop.
    """
    new = f"restored_{SYSTEM_CLOCK.now():%Y%m%d_%H%M%S}"
    place, admin = destination(cluster, wish), replace(cluster.accounts.admin, database=wish.database)
    application = replace(cluster.accounts.application, session=session.own(cluster.project.spec.postgres))
    with connected(place, admin, answer_seconds=_CATALOG_SECONDS) as link:
        as_application = wish.database == application.database and not loading_role.roles(link).get(application.user)
        asked = [*wish.tables, *((schema, None) for schema in wish.schemas)]
        request = live_objects.request(link, asked, application.user if as_application else admin.user)
    with (
        audited(cluster.project, "restore table") as outcome,
        progress.step(f"recover {wish}: {recovery.route.title}") as say,
        closing(recovery.run(say, "table", wish.database, new, *request)) as pieces,
    ):
        printed = Printed(pieces)  # the recovery may take hours, and a connection that is idle for so long may be lost
        with (
            nullcontext(Loader(application, application.user))
            if as_application
            else loading_role.temporary(place, admin, printed.manifest, application.session)
        ) as loader:
            rows = filling.fill(place, loader, printed)
        restored = _completed(place, admin, printed.manifest, rows, loader.owner)
        outcome.detail = f"{wish} of {wish.database} into {new}, {sum(rows.values())} rows"
    return restored


def _completed(place: Endpoint, admin: Login, manifest: Manifest, rows: Mapping[int, int], owner: str) -> Restored:
    """Make the objects ready to be moved back, and sum up."""
    try:
        with connected(place, admin, answer_seconds=_CATALOG_SECONDS) as link:
            loading_role.give_constructors(link, manifest)
            names = live_objects.names(link, {each.home for each in manifest.objects})
    except HaopError as error:
        hint = f"DROP SCHEMA {', '.join(manifest.schemas)} CASCADE; then restore again"
        raise HaopError(f"the tables are loaded, but the last step failed: {error.message}", hint=hint) from error
    wholes = [each for each in manifest.objects if each.whole]
    more = {
        f"owners (now {owner})": sorted({each.owner for each in wholes} - {owner}),
        "SECURITY DEFINER": [f"{each.home}.{each.name}" for each in wholes if filling.loses_definer(each, owner)],
    }
    return Restored(
        manifest,
        [(each, rows.get(each.key, 0)) for each in wholes if each.kind == "TABLE"],
        owner,
        {**manifest.left_out, **{kind: found for kind, found in more.items() if found}},
        move_back(manifest.objects, manifest.needs, names, owner),
    )
