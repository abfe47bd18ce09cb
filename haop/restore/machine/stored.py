"""Reads what an offsite store has of a lost project: its lines of backups, and its configuration."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import PurePosixPath

from haop.backup import choice, repository
from haop.backup.config import archive_with_files
from haop.backup.repository import Lineage
from haop.backup.service import as_of
from haop.backup.store.access import StoreAccess
from haop.backup.store.client import StoreClient
from haop.core.operations.other_machine import parse_spec
from haop.core.project import CONFIG, ENV, applied, toml_text
from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError
from haop.restore import lineage as lineages
from haop.restore.request import Source
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredProject:
    """The line of a store that is to be restored."""

    access: StoreAccess
    lineage: Lineage
    is_chosen: bool  # in answer to a question, which is not to be asked again
    target: str  # in words
    files: applied.Files = field(repr=False)  # none if the line has no configuration for its backups
    # In place of `files`, those of a cluster over several hosts. They name its hosts, so a restore must not run them.
    of_hosts: applied.Files = field(default_factory=dict, repr=False)

    def text(self, name: str) -> str:
        """Return the content of a stored file; "" if the store lacks it."""
        return self.files.get(name, b"").decode()

    @property
    def spec(self) -> ClusterSpec | None:
        return parse_spec(self.text(CONFIG)) if self.files else None


def read(
    access: StoreAccess, source: Source, operator: Operator, script: Callable[..., str] | None = None
) -> StoredProject:
    """Choose the store's line, check that it has the target, and read its configuration. Changes nothing.

    `script` runs a command of `offsite.sh`; by default in a container of its own.

    Raises:
        Refused: the store cannot be read, as with a wrong password, or cannot give the target.
    """

    def run(*arguments: str) -> str:
        try:
            return (script or StoreClient(access).run)(*as_of(source.store_time), *arguments)
        except HaopError as error:
            raise Refused(error.message, hint=error.hint) from error

    with operator.step(f"list {access.url}"):
        found = repository.parse_lineages(run("list").splitlines())
    if not found:
        raise Refused(
            f"{access.url} has no backups",
            hint="check the URL: it must end with the project's own folder, or for a whole machine with /haop-machine",
        )
    candidates = repository.active_lineages(found)
    lineage = lineages.choose(found, source.lineage, operator, candidates=candidates)
    for warning in () if source.lineage else lineages.later_provisional(found, lineage, is_in_store=True):
        operator.warn(warning)
    try:
        route = choice.find_route(lineage.repository, source.target, SYSTEM_CLOCK.now())
    except Refused as error:  # its hint names commands that need a project
        error.hint = "; ".join(_contents(each) for each in found)
        raise
    if not any(choice.wal_run(lineage.repository, route.history, each.start).segments for each in route.backups):
        problem = f"cannot restore {route.title}: the backup history {lineage.name} lacks its WAL"
        raise Refused(problem, hint="; ".join(_contents(each) for each in found))
    with operator.step("read the configuration"):
        versions = (_unpack(run("configuration", lineage.name, str(skipped))) for skipped in count())
        versions = (_with_provisional_version(files, lineage) for files in versions)
        files = next(each for each in versions if not _is_of_other_version(each, lineage))
    is_chosen = not source.lineage and len(candidates) > 1
    found_project = StoredProject(access=access, lineage=lineage, is_chosen=is_chosen, target=route.title, files=files)
    if found_project.spec and found_project.spec.hosts:
        return replace(found_project, files={}, of_hosts=files)
    return found_project


def _contents(lineage: Lineage) -> str:
    content = lineage.repository
    names = [each.id for each in content.backups if content.is_standalone(each)] + [p.name for p in content.points]
    parts = [*map(str, content.ranges), *(f"--to-name {name}" for name in dict.fromkeys(names))]
    return f"--line {lineage.name} has {', '.join(parts) or 'no complete backup'}"


def _with_provisional_version(files: applied.Files, lineage: Lineage) -> applied.Files:
    """Return the configuration with the version of a provisional lineage, as `haop protect --accept-data` would.

    Only a snapshot has the Compose files that run this version.
    """
    content, config = lineage.repository, files.get(CONFIG, b"").decode()
    if not (content.provisional and content.postgres and config and archive_with_files(parse_spec(config).sidecars)):
        return files
    return {**files, CONFIG: toml_text.with_key(config, "cluster", "postgres", content.postgres).encode()}


def _is_of_other_version(files: applied.Files, lineage: Lineage) -> bool:
    """Return whether an upgrade has applied this configuration just before the line ended."""
    return bool(files) and lineage.repository.postgres not in {None, parse_spec(files[CONFIG].decode()).postgres}


def _unpack(text: str) -> applied.Files:
    try:
        files = applied.decode(text.encode()) if text.strip() else {}
        if not files:
            return {}
        files = {name.removeprefix(applied.OF_HOSTS): content for name, content in files.items()}
        parse_spec(files[CONFIG].decode())
        files[ENV].decode()
    except (SpecError, ValueError, KeyError) as error:
        hint = "install a haop that is at least as new as the lost machine's"
        raise Refused(f"the store's configuration cannot be read: {error}", hint=hint) from error
    return {name: each for name, each in files.items() if applied.is_portable(PurePosixPath(name))}
