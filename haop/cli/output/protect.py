"""The plans and results of `haop protect`."""

from collections.abc import Iterator, Sequence
from itertools import chain

from haop.agent.maintenance import DATABASE
from haop.backup.config import Offsite, archive_with_files
from haop.backup.space import MORE_SPACE, Estimate
from haop.backup.store_hint import store_hint
from haop.cli.output import Result, status
from haop.core.cluster import Cluster
from haop.core.operations.init import Protection
from haop.core.operations.status import Assessment
from haop.model.authentication import ADMIN
from haop.monitoring.config import service_name
from haop.steps.protect import setup
from haop.steps.protect.plan import Plan

_PLAN_SCHEMA = "haop.protect/1"
_PURPOSES = {"wal_keep_size": "the WAL that is kept while the backup service is down"}


def plan(planned: Plan, protection: Protection, space: Estimate, *, is_last: bool) -> Result:
    """Return all that haop will add; as a document only if nothing follows."""
    document = {
        "schema": _PLAN_SCHEMA,
        "container": planned.container.name,
        "postgres": planned.spec.postgres,
        "folder": str(planned.root),
        "secrets": planned.secrets and str(planned.secrets.parent),
        "repository": protection.backup,
        "roles": (ADMIN, *planned.roles, setup.GROUP),
        "database": DATABASE,
        "hba_file": planned.facts.value("hba_file"),
        "hba_lines": planned.facts.rules,
        "settings": planned.facts.missing_settings,
        "mounts_without_backup": planned.mounts_without_backup,
        "space": space.document,
    }
    return Result(_plan_lines(planned, protection, space, is_detailed=is_last), document if is_last else None)


def _plan_lines(planned: Plan, protection: Protection, space: Estimate, *, is_detailed: bool) -> Iterator[str]:
    """Yield the plan. Before a question it is short, so that a screen of 24 lines has room for the mounts, too."""
    facts = planned.facts
    yield f"plan: protect {planned.container.name} (PostgreSQL {planned.spec.postgres}), with no restart"
    yield "in the database, haop adds:"
    yield f"  roles     {ADMIN} (a superuser), {', '.join(planned.roles)}, {setup.GROUP}"
    yield f"  database  {DATABASE}"
    yield from _detailed_settings(facts) if is_detailed else _short_settings(facts)
    yield f"beside it, with the backups in {protection.backup}:"
    yield f"  backups   {space.summary}"
    yield f"  services  {planned.spec.name}-backup-1; {planned.spec.name}-guard-1, with Docker's socket"
    yield f"  folder    {planned.root}"
    if planned.secrets:
        yield f"  secrets   {planned.secrets.summary}"
    if facts.edited:
        yield f"note: the reload also applies your own changes of {', '.join(facts.edited)}"
    if facts.can_add_rules and not facts.keeps_rules:
        yield "note: pg_hba.conf is in no volume; the guard adds the rules to each new container"
    if planned.mounts_without_backup:
        yield f"note: only the snapshots of the files save {', '.join(planned.mounts_without_backup)}"
    if protection.is_same_disk and not space.has_store:
        yield "note: the backups are on the disk of the database; if it fails, both are gone"
    if space.shortage:
        yield f"warning: {space.shortage}; {MORE_SPACE}"
    yield "to remove all but the backups: haop protect --undo"


def _detailed_settings(facts: setup.ServerFacts) -> Iterator[str]:
    yield from (f"  setting   {name} = {value} ({_PURPOSES[name]})" for name, value in facts.missing_settings.items())
    if facts.can_add_rules:
        yield f"  rules     at the top of {facts.value('hba_file')}:"
        yield from (f"    {rule}" for rule in facts.rules)


def _short_settings(facts: setup.ServerFacts) -> Iterator[str]:
    if facts.missing_settings:
        yield f"  settings  {', '.join(f'{name} = {value}' for name, value in facts.missing_settings.items())}"
    if facts.can_add_rules:
        yield f"  rules     {len(facts.rules)} lines of pg_hba.conf for these roles; --dry-run prints them"


def sentence(text: str, *, is_last: bool) -> Result:
    """Return a plan of one sentence; as a document only if nothing follows."""
    return Result([text], {"schema": _PLAN_SCHEMA, "plan": text} if is_last else None)


def protected(cluster: Cluster, assessment: Assessment) -> Result:
    """Return the status and, unless it has problems, the next steps."""
    found = status.result(cluster.project.spec, assessment)
    return found._replace(text=chain(found.text, () if found.exit_code else _next_steps(cluster)))


def _next_steps(cluster: Cluster) -> Iterator[str]:
    project = cluster.project
    files = (
        ", and so are the application's files"
        if archive_with_files(project.spec.sidecars)
        else "; uploads and other files are not"
    )
    yield f"\n{project.spec.container} is protected{files}"
    if project.spec.container and project.spec.container.service and not archive_with_files(project.spec.sidecars):
        yield "  back them up:   haop protect --backup-files"
    yield "  try a restore:  haop drill restore"
    yield "  find a mistake: haop backup changes"
    if not (project.spec.notify or service_name(project.spec)):
        container = project.spec.container
        yield f"  get alerts:     NOTIFY_URLS=URL haop protect {container and (container.service or container.name)}"
    if Offsite.name not in project.spec.sidecars:
        yield f"  keep a copy:    {store_hint(project.spec)}"


def undone(container: str, left: Sequence[str]) -> Result:
    document = {"schema": "haop.protect.undo/1", "kept": left}
    return Result([f"{container} is no longer protected", *(f"kept: {each}" for each in left)], document)
