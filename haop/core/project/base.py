"""`Project`: one configuration of a cluster, the paths of its files, and its audit trail."""

import getpass
import io
import os
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from haop.core.project import identity
from haop.core.project.credentials import OF_MANAGED_NODES, Secrets
from haop.core.project.names import CONFIG, ENV, STACK
from haop.core.state import directory, event_log
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import APPLIED, APPLIED_CONFIGURATION, TLS_FOLDER, Placement
from haop.core.state.records.operations import DRILLS
from haop.errors import BadConfiguration
from haop.model.authentication import ADMIN_KEY
from haop.model.config import reading
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity

_DEFAULT_PLACEMENT = Placement()
_VARIABLE = re.compile(r"\$\{\w+[^}]*\}|^\$[A-Z_][A-Z0-9_]*$")
_SINGLE_QUOTED = re.compile(r"[^=]*=\s*'")


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """One line of the audit trail: who ran what, when, with which outcome, for how long."""

    at: datetime
    actor: str
    action: str
    outcome: str
    node: str | None = None
    duration_seconds: float | None = None
    detail: str | None = None
    phases: Sequence[Mapping[str, Any]] | None = None  # of a failover: event, node, `at` (monotonic clock, seconds)
    loss: str | None = None  # of a change of the primary, or of lost WAL: a phrase that completes "Lost: "


@dataclass(frozen=True, slots=True)
class Edit:
    """A change that haop itself makes in `haop.toml` or `.env`. Making it twice changes nothing more."""

    file: str
    change: Callable[[str], str] = field(repr=False)


@dataclass(frozen=True, slots=True)
class Project:
    """A project with one configuration, read and validated."""

    root: Path
    spec: ClusterSpec
    state_directory: Path | None = None  # of a Compose cluster; it exists once the stack has been started
    placement: Placement = _DEFAULT_PLACEMENT
    is_applied: bool = False  # the applied configuration, not the desired one of the project folder
    applied_version: str | None = field(default=None, compare=False)  # `applied.version` when it was loaded
    uses_folder: bool = True  # the guard does not
    config: str = field(default="", repr=False)  # the text of `haop.toml`
    env: str | None = field(default=None, repr=False)  # that of `.env`; None: the folder's, once it is needed
    lacks_applied_env: bool = False  # over hosts: another `.env` was applied than this folder knows
    edits: tuple[Edit, ...] = ()  # they are in these texts, and not yet in the folder

    def text(self, name: str) -> str:
        """Return the content of `haop.toml` or `.env`, with its line ends unchanged. Raises `BadConfiguration`."""
        if name == CONFIG:
            return self.config
        if self.env is not None:
            return self.env
        path = self.root / ENV
        try:
            return reading.read_as_saved(path)
        except FileNotFoundError as error:
            hint = "restore it from your backup: it has the passwords of the running cluster"
            if self.spec.hosts:
                hint = "read it from a host of the running cluster: haop join"
            elif self.spec.deployment.has_service_network or self.applied.is_dir():
                hint = "read it from the cluster: haop join"
            raise BadConfiguration(f"{path}: cannot be read ({error.strerror})", hint=hint) from error
        except (OSError, ValueError) as error:
            hint = "correct that file, or restore it from your backup"
            raise BadConfiguration(f"{path}: cannot be read ({error})", hint=hint) from error

    @property
    def whole(self) -> Project:
        """The project with all nodes and sidecars of `haop.toml`, even if the cluster is a follower and runs fewer."""
        return replace(self, spec=self.spec.whole or self.spec)

    @property
    def dot_haop(self) -> Path:
        """The folder of haop's own files in the project: secrets, certificates, local data."""
        return self.root / DOT_HAOP

    @property
    def records(self) -> Path:
        """The folder that commands share with the guard: locks, the audit trail, drills, the applied configuration."""
        return identity.choose_records_folder(self.root, self.state_directory)

    @property
    def is_state_directory_inaccessible(self) -> bool:
        """Whether this user may not enter the parent of the state directories.

        Such a user would neither see the guard's records nor change them.
        """
        state_directories = directory.ROOT
        is_needed = self.state_directory is not None and not self.placement.no_home
        return (
            is_needed and state_directories.is_dir() and not os.access(state_directories, os.X_OK, effective_ids=True)
        )

    @property
    def is_state_directory_foreign(self) -> bool:
        """Whether the state directory belongs to another user, so that this user would not share the guard's locks."""
        if not (self.state_directory and os.path.isdir(self.state_directory)):  # noqa: PTH112 - it never raises
            return False
        if self.records == self.dot_haop and os.access(self.state_directory, os.X_OK, effective_ids=True):
            return False  # it is lost, and Docker has created the folder for a mount
        return not os.access(self.state_directory, os.W_OK, effective_ids=True)

    @property
    def is_state_directory_lost(self) -> bool:
        """Whether the cluster had a state directory, and something other than haop has removed it."""
        if not self.state_directory or os.path.isdir(APPLIED.path(self.state_directory)):  # noqa: PTH112 - it never raises
            return False
        if self.root == self.state_directory:
            return True
        return directory.linked_from(self.dot_haop) == self.state_directory and not (
            self.is_state_directory_inaccessible or self.is_state_directory_foreign
        )

    @property
    def applied(self) -> Path:
        """The folder with the copies of `haop.toml`, `.env` and the certificates that the cluster runs with."""
        return APPLIED_CONFIGURATION.path(self.records)

    @property
    def source(self) -> Path:
        """The folder from which the configuration was read."""
        return self.applied if self.is_applied else self.root

    @property
    def stack(self) -> Path:
        """The folder `stack/`, with the files that haop renders from `haop.toml`."""
        return self.root / STACK

    @property
    def tls(self) -> Path:
        """The folder of the cluster's certificate authority, and of the certificates that it has signed."""
        applied = self.applied / TLS_FOLDER.in_project
        if not self.is_applied:
            return self.authority
        # Only the folder has the key, which a service may need that is new to the applied configuration.
        with suppress(OSError):
            if self.uses_folder and (self.edits or self.spec.hosts or self.spec.has_link):
                certificate = (self.authority / "ca.crt").read_bytes()
                if self.spec.hosts or certificate == (applied / "ca.crt").read_bytes():
                    return self.authority
        return applied

    @property
    def authority(self) -> Path:
        """The certificate authority's folder within the project folder, where applications find `ca.crt`."""
        return TLS_FOLDER.path(self)

    @property
    def drills(self) -> Path:
        """The folder of the drills' reports."""
        return DRILLS.path(self)

    @property
    def repository(self) -> Path | None:
        """The git work tree that contains the folder; None if there is none."""
        return next((folder for folder in (self.root, *self.root.parents) if (folder / ".git").exists()), None)

    def last_drill_report(self) -> Path | None:
        """Return the path of the report of the newest drill that injected a fault; None if there was no such drill."""
        return max(filter(_drill_time, self.drills.glob("*.json")), default=None)

    def last_drill_at(self) -> datetime | None:
        """Return the time of the newest drill that injected a fault, from the stored reports; None without one."""
        return _drill_time(report) if (report := self.last_drill_report()) else None

    def secrets(self, *, exposed: bool = False) -> Secrets:
        """Read `.env`; `exposed` allows a file that other users can read.

        Raises:
            BadConfiguration: it is missing, readable by others, or lacks a key.
        """
        import dotenv  # noqa: PLC0415 - only commands that connect to servers need it

        path, text = self.source / ENV, reading.normalise_text(self.text(ENV))
        if not (exposed or self.is_applied) and (mode := path.stat().st_mode) & 0o077:
            raise BadConfiguration(
                f"{path}: readable by others (mode {mode & 0o777:o})", hint=f"chmod 600 {shlex.quote(str(path))}"
            )
        values = dotenv.dotenv_values(stream=io.StringIO(text), interpolate=False)
        unused = set() if self.spec.deployment.in_containers else {"cluster_id"}
        sidecar_keys = [key for sidecar in self.spec.sidecars.values() for key in sidecar.required_keys]
        if not self.spec.deployment.manages_nodes:  # haop knows only the passwords of its own roles
            unused, sidecar_keys = {*OF_MANAGED_NODES}, [ADMIN_KEY, *sidecar_keys]
        remedy = "; or move the file away, and get the applied one: haop join" if self.applied.is_dir() else ""
        return Secrets.from_environment(values, path, unused, sidecar_keys, remedy)

    def unexpanded_variables(self) -> tuple[Finding, ...]:
        """Return a warning for each value of `.env` that looks like a variable and is not in single quotes.

        It may be a password, so it is neither expanded nor refused nor printed.
        """
        from dotenv.parser import parse_stream  # noqa: PLC0415 - as in `secrets`

        try:
            lines = {line.key: line for line in parse_stream(io.StringIO(reading.normalise_text(self.text(ENV))))}
        except BadConfiguration:  # `secrets` reports it
            return ()
        return tuple(
            Finding(
                code="env-variable",
                severity=Severity.WARNING,
                message=f"{key} in {ENV} seems to name a variable; haop does not expand it, and uses the text as it is",
                hint="write the value itself; if that text is the value, put it between single quotes",
            )
            for key, line in lines.items()
            if _VARIABLE.search(line.value or "") and not _SINGLE_QUOTED.match(line.original.string)
        )

    def record(
        self,
        action: str,
        outcome: str,
        *,
        at: datetime,
        node: str | None = None,
        duration_seconds: float | None = None,
        detail: str | None = None,
        phases: Sequence[Mapping[str, Any]] | None = None,
        loss: str | None = None,
    ) -> Event:
        """Append an event to the audit trail, and return the event."""
        event = Event(
            at=at,
            actor=actor(),
            action=action,
            outcome=outcome,
            node=node,
            duration_seconds=None if duration_seconds is None else round(duration_seconds, 3),
            detail=detail,
            phases=phases,
            loss=loss,
        )
        values = {**asdict(event), "at": event.at.isoformat(timespec="milliseconds")}
        for optional in ("phases", "loss"):  # Most events have neither.
            if values[optional] is None:
                del values[optional]
        event_log.append(self.records, values)
        return event

    def events(self, since: datetime | None = None) -> Iterator[Event]:
        """Yield the events of the audit trail, the oldest first, optionally only from the time `since`."""
        return _to_events(event_log.oldest_first(self.records, since))

    def newest_events(self) -> Iterator[Event]:
        """Yield the events of the audit trail, the newest first, reading only as far as needed."""
        return _to_events(event_log.newest_first(self.records))


def newest_events(root: Path) -> Iterator[Event]:
    """Yield the audit events of a project folder, the newest first, even if its `haop.toml` cannot be read."""
    return _to_events(event_log.newest_first(identity.records_of(root)))


def _drill_time(report: Path) -> datetime | None:
    """Return a drill's time from its report's file name; None for the null drill, or if the file is no report."""
    stamp, _, name = report.stem.partition("-")
    try:
        return datetime.strptime(stamp, "%Y%m%dT%H%M%S").replace(tzinfo=UTC) if name != "null" else None
    except ValueError:
        return None


def _to_events(lines: Iterable[Mapping[str, Any]]) -> Iterator[Event]:
    for values in lines:
        with suppress(TypeError):  # not an event of haop
            yield Event(**values)


def actor() -> str:
    """Return the name of the user who runs haop, or who called sudo to run it."""
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except KeyError, OSError:
        return str(os.getuid())
