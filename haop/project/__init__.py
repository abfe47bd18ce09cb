"""The project folder: finds it, reads `haop.toml` and `.env`, writes the audit trail.

Begin here, with `load` and `Project`. The other modules manage the records and the applied copy, and render `stack/`.
"""

import getpass
import io
import os
import re
import shlex
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from typing import Any, Self

from haop.errors import BadConfiguration, Refused
from haop.features import sidecar_kinds
from haop.model import extends
from haop.model.authentication import ADMIN, ADMIN_KEY, derived_password
from haop.model.config import reading
from haop.model.config.deployment import COMPOSE
from haop.model.config.sidecar import Sidecar
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError, nearest
from haop.model.finding import Finding, Severity
from haop.project import event_log, records, relation
from haop.project import placement as placements
from haop.project.placement import Placement
from haop.system import privileges

CONFIG, ENV, STATE, STACK = "haop.toml", ".env", ".haop", "stack"
SALVAGE = "salvage"  # among the records: WAL that a rewind or a rebuild discarded
CURRENT, NEXT = ".current", ".new"  # see `haop.project.applied`
_APPLIED_CONFIGURATION = f"{records.APPLIED}/project/{CURRENT}"
_DEFAULT_PLACEMENT = Placement()
GUEST_SERVICE_FILE = "endpoint/service.yaml"  # in STACK
_UNUSABLE = {"\n": "a line break", "\r": "a line break", "\0": "a zero byte"}
_UNUSABLE_IN_NAMES = {**_UNUSABLE, "\\": "a backslash", ":": "a colon"}
_VARIABLE = re.compile(r"\$\{\w+[^}]*\}|^\$[A-Z_][A-Z0-9_]*$")
_SINGLE_QUOTED = re.compile(r"[^=]*=\s*'")


@dataclass(frozen=True, slots=True, kw_only=True)
class Secrets:
    """The contents of `.env`. Role names are not secret; passwords never appear in a repr."""

    replication_user: str
    rewind_user: str
    monitor_user: str
    postgres_password: str = field(repr=False)
    database_password: str = field(repr=False)
    replication_password: str = field(repr=False)
    rewind_password: str = field(repr=False)
    monitor_password: str = field(repr=False)
    values: Mapping[str, str] = field(repr=False, default_factory=dict)  # every key of the file
    cluster_id: str = ""  # not secret, but stored here so that a copy of the project keeps it

    @property
    def admin_user(self) -> str:
        """The superuser that haop logs in as."""
        return ADMIN if self.values.get(ADMIN_KEY) else "postgres"

    @property
    def admin_password(self) -> str:
        return self.values.get(ADMIN_KEY) or self.postgres_password

    @property
    def reader_password(self) -> str:
        """The password of haop_reader, which only haop uses. Derived from the superuser's, so it is not stored."""
        return derived_password(self.admin_password, "haop_reader")

    @classmethod
    def from_environment(
        cls,
        values: Mapping[str, str | None],
        source: Path,
        unused: Collection[str] = (),
        more: Iterable[str] = (),
        remedy: str = "",
    ) -> Self:
        """Read each field from the key with its name in capitals; skip unused fields.

        Args:
            values: the contents of the file.
            source: the file.
            unused: fields to skip.
            more: other required keys.
            remedy: ends the hint for a missing field.

        Raises:
            BadConfiguration: a key is missing or empty.
        """
        keys = [f.name.upper() for f in fields(cls) if f.name not in {"values", *unused}]
        for key in (*keys, *more):
            if not values.get(key):
                hint = f"add {key}=... to {source}{nearest(key, [k for k in values if k not in keys])}"
                hint += remedy if key in keys else ""
                raise BadConfiguration(f"{source}: {key} is missing or empty", hint=hint)
            require_usable(source, key, str(values[key]))
        require_usable(source, ADMIN_KEY, values.get(ADMIN_KEY) or "")
        complete = {key: value or "" for key, value in values.items()}
        return cls(**{key.lower(): complete[key] for key in keys}, values=complete)


def require_usable(source: Path, key: str, value: str) -> None:
    """Raise `BadConfiguration` if a value of `.env` has a character that a passfile cannot hold."""
    unusable = _UNUSABLE_IN_NAMES if key.endswith("_USER") else _UNUSABLE
    if problems := [name for letter, name in unusable.items() if letter in value]:
        raise BadConfiguration(f"{source}: {key} contains {problems[0]}", hint="choose a value without it")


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
class Project:
    """A project folder, read and validated."""

    root: Path
    spec: ClusterSpec
    home: Path | None = None  # of a Compose cluster; it exists once the stack has been started
    placement: Placement = _DEFAULT_PLACEMENT
    is_applied: bool = False  # the configuration is that of the applied copy, not that of the folder

    @property
    def whole(self) -> "Project":
        """With all nodes and sidecars of `haop.toml`, also if the cluster is a follower."""
        return replace(self, spec=self.spec.whole or self.spec)

    @property
    def state(self) -> Path:
        """The folder of haop's own files in the project: secrets, certificates, local data."""
        return self.root / STATE

    @property
    def records(self) -> Path:
        """The folder of what commands share with the guard: locks, the audit trail, drills, the applied copy."""
        return _records(self.root, self.home)

    @property
    def is_home_closed(self) -> bool:
        """Whether this user may not look for the home, and so would neither see the guard's records nor change them."""
        homes = placements.HOMES
        is_needed = self.home is not None and not self.placement.no_home
        return is_needed and homes.is_dir() and not os.access(homes, os.X_OK, effective_ids=True)

    @property
    def is_home_foreign(self) -> bool:
        """Whether the home belongs to another user, so that this one would not share the guard's locks."""
        if not (self.home and os.path.isdir(self.home)):  # noqa: PTH112 - it never raises
            return False
        return not os.access(self.home, os.W_OK, effective_ids=True)

    @property
    def applied(self) -> Path:
        """The applied copy of `haop.toml`, `.env` and the certificates."""
        return self.records / _APPLIED_CONFIGURATION

    @property
    def source(self) -> Path:
        """The folder from which the configuration was read."""
        return self.applied if self.is_applied else self.root

    @property
    def stack(self) -> Path:
        """The folder of the rendered files."""
        return self.root / STACK

    @property
    def tls(self) -> Path:
        """The folder of the cluster's certificate authority, and of the certificates that it has signed."""
        return self.source / STATE / "tls"

    @property
    def drills(self) -> Path:
        """The folder of the drills' reports."""
        return self.records / "drills"

    @property
    def repository(self) -> Path | None:
        """The git work tree that contains the folder; None if there is none."""
        return next((folder for folder in (self.root, *self.root.parents) if (folder / ".git").exists()), None)

    def last_drill_report(self) -> Path | None:
        """The report of the newest drill that injected a fault; None if there was none."""
        return max(filter(_drill_time, self.drills.glob("*.json")), default=None)

    def last_drill_at(self) -> datetime | None:
        return _drill_time(report) if (report := self.last_drill_report()) else None

    def secrets(self, *, exposed: bool = False) -> Secrets:
        """Read `.env`; `exposed` allows a file that other users can read.

        Raises:
            BadConfiguration: it is missing, readable by others, or lacks a key.
        """
        import dotenv  # noqa: PLC0415 - only commands that connect to servers need it

        path = self.source / ENV
        try:
            mode = path.stat().st_mode
        except OSError as error:
            hint = "restore it from your backup: it has the passwords of the running cluster"
            if self.spec.hosts:
                hint = "read it from a host of the running cluster: haop join"
            elif self.spec.deployment is COMPOSE or self.applied.is_dir():
                hint = "read it from the cluster: haop join"
            raise BadConfiguration(f"{path}: cannot be read ({error.strerror})", hint=hint) from error
        if mode & 0o077 and not exposed:
            raise BadConfiguration(
                f"{path}: readable by others (mode {mode & 0o777:o})", hint=f"chmod 600 {shlex.quote(str(path))}"
            )
        try:
            values = dotenv.dotenv_values(stream=io.StringIO(reading.read_text(path)), interpolate=False)
        except (OSError, ValueError) as error:
            raise BadConfiguration(f"{path}: cannot be read ({error})") from error
        unused = set() if self.spec.deployment.in_containers else {"cluster_id"}
        more = [key for sidecar in self.spec.sidecars.values() for key in sidecar.required_keys]
        remedy = "; or move the file away, and get the applied one: haop join" if self.applied.is_dir() else ""
        return Secrets.from_environment(values, path, unused, more, remedy)

    def unexpanded_variables(self) -> tuple[Finding, ...]:
        """A warning for each value of `.env` that looks like a variable; single quotes say that it is none.

        It may be a password, so it is neither expanded nor refused nor printed.
        """
        from dotenv.parser import parse_stream  # noqa: PLC0415 - as in `secrets`

        try:
            lines = {line.key: line for line in parse_stream(io.StringIO(reading.read_text(self.source / ENV)))}
        except (OSError, ValueError):  # `secrets` reports it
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
        """Append to the audit trail."""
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
        for optional in ("phases", "loss"):  # unknown to earlier versions of haop
            if values[optional] is None:
                del values[optional]
        event_log.append(self.records, values)
        return event

    def events(self, since: datetime | None = None) -> Iterator[Event]:
        """The events of the audit trail, or those since a time; the oldest first."""
        return _events(event_log.oldest_first(self.records, since))

    def newest_events(self) -> Iterator[Event]:
        """The events of the audit trail, the newest first; read only as far as needed."""
        return _events(event_log.newest_first(self.records))


def newest_events(root: Path) -> Iterator[Event]:
    """As `Project.newest_events`, also in a folder whose `haop.toml` cannot be read."""
    return _events(event_log.newest_first(records_of(root)))


def records_of(root: Path) -> Path:
    """As `Project.records`, also in a folder whose `haop.toml` cannot be read."""
    return _records(root, _home(root))


def _records(root: Path, home: Path | None) -> Path:
    return home if home and os.path.isdir(home / records.APPLIED) else root / STATE  # noqa: PTH112 - it never raises


def _home(root: Path) -> Path | None:
    """The home that `.env` names; without that file, the one to which `.haop` has links."""
    with suppress(OSError, reading.LimitError):
        if found := cluster_id(reading.read_bytes(root / ENV)):
            return placements.home_of(found)
    return records.linked_home(root / STATE)


def cluster_id(env: bytes) -> str | None:
    """The ID in the content of a `.env`."""
    import dotenv  # noqa: PLC0415 - only a Compose cluster needs it

    text = io.StringIO(env.decode("utf-8-sig", errors="replace"))
    return dotenv.dotenv_values(stream=text, interpolate=False).get("CLUSTER_ID")


def _drill_time(report: Path) -> datetime | None:
    """The time of a drill, from its id; None for the null drill, or if the file is not a report."""
    stamp, _, name = report.stem.partition("-")
    try:
        return datetime.strptime(stamp, "%Y%m%dT%H%M%S").replace(tzinfo=UTC) if name != "null" else None
    except ValueError:
        return None


def _events(lines: Iterable[Mapping[str, Any]]) -> Iterator[Event]:
    for values in lines:
        with suppress(TypeError):  # not an event of haop
            yield Event(**values)


def actor() -> str:
    """The user who runs haop; with sudo, the user who called it."""
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except (KeyError, OSError):
        return str(os.getuid())


def find(start: Path) -> Path:
    """The project folder of `start`: the nearest folder, from there upwards, that has or had a `haop.toml`.

    In the folder of an application whose database was adopted in place, it is the project that haop's lines in the
    Compose files name; without them, the subfolder that the adoption created.

    Raises:
        Refused: there is none.
    """
    start = start.resolve()
    if found := next(filter(_is_project, (start, *start.parents)), None):
        return found
    if named := _named_by_compose_files(start):
        return named
    adopted = adopted_projects(start)
    if len(adopted) == 1:
        return adopted[0]
    hint = "change to the project's folder, or create a project: haop init shop; if the folder is lost: haop join"
    raise Refused(f"no {CONFIG} in {start} or its parent folders", hint=hint)


def adopted_projects(application: Path) -> list[Path]:
    """The projects in an application's folder that have had its database service."""
    guests = (each for each in application.glob("*/") if os.path.isfile(each / STACK / GUEST_SERVICE_FILE))  # noqa: PTH113 - it never raises
    return [*filter(_is_project, guests)]


def _named_by_compose_files(application: Path) -> Path | None:
    for file in sorted(application.glob("*.y*ml")):
        with suppress(OSError):
            named = file.is_file() and extends.folder_in(file.read_text(errors="replace"))
            if named and _is_project(root := (application / named).resolve()):
                return root
    return None


def _is_project(folder: Path) -> bool:
    return (folder / CONFIG).is_file() or os.path.isdir(folder / STATE / _APPLIED_CONFIGURATION)  # noqa: PTH112 - it never raises


def require_own_files(root: Path) -> None:
    """Refuse symbolic links and special files where haop writes: they may lead to other users' files.

    Another user may have created the project's folder, for example in a git repository. Files of the servers' user in
    the nodes' folders are used with that user's rights. `haop.toml` is only read and may be a link.

    Raises:
        Refused: names the first such path.
    """
    for path in _written_paths(root):
        with suppress(FileNotFoundError, PermissionError):
            mode = path.lstat().st_mode
            is_own_link = path.parent == root / STATE and records.is_link_to_home(path)
            if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode) or is_own_link):
                raise Refused(
                    f"{path} is a symbolic link or a special file; haop does not write to it",
                    hint="check where it leads, then remove it; to use another disk, mount it there",
                )


def _written_paths(root: Path) -> Iterator[Path]:
    """The existing files and folders that haop itself writes."""
    yield from (root / name for name in (ENV, f"{ENV}.example", ".gitignore", STACK, STATE))
    for top, folders, files in chain(os.walk(root / STACK), os.walk(root / STATE)):
        if Path(top) in {root / STATE / "local", root / STATE / "metrics"}:  # there the guard listens on a socket
            folders.clear()
            continue
        # The links of the applied copy are replaced, never written through.
        links = {CURRENT, NEXT} if Path(top).parent == root / STATE / records.APPLIED else set()
        yield from (Path(top, name) for name in (*folders, *files) if name not in links)
        folders[:] = [name for name in folders if not name.startswith("postgres-")]  # a copy of PostgreSQL's package


def load(start: Path) -> Project:
    """Find the project around `start` and read its `haop.toml`.

    Raises:
        BadConfiguration: the file is not TOML, or a key in it is not valid.
        Refused: there is no project, other users can change its files, or its cluster has another name.
    """
    root = _trusted(find(start))
    document = _document(root / CONFIG)
    declared = _spec(root / CONFIG, document)
    home = _home(root) if declared.deployment is COMPOSE else None
    if home and (former := placements.name_of(home)) not in {None, declared.name}:
        raise former_name(str(former), declared.name)  # in a copied folder, too: it must not share the home
    with suppress(OSError):  # a full disk, or a user who may only read: the next command does it
        records.gather(root / STATE, _records(root, home))
    placement = placements.read(_records(root, home)) if declared.deployment is COMPOSE else _DEFAULT_PLACEMENT
    return _in_its_role(Project(root, _spec(root / CONFIG, document, placement), home, placement))


def peek(root: Path) -> Project | None:
    """The project in exactly this folder, with what it runs; None if there is none. Only to compare: it is not trusted.

    Raises:
        BadConfiguration: its `haop.toml` is not valid.
        OSError: the folder cannot be read.
    """
    if not _is_project(root):
        return None
    home = _home(root)
    applied = _records(root, home) / _APPLIED_CONFIGURATION / CONFIG
    path = applied if applied.exists() else root / CONFIG
    spec = _spec(path, _document(path))
    return Project(root, spec, home if spec.deployment is COMPOSE else None)


def former_name(former: str, name: str) -> Refused:
    """The refusal of a cluster whose name was changed."""
    return Refused(
        f"the volumes of this cluster have its former name {former}; as {name} it would start empty",
        hint=f'set name = "{former}" in {CONFIG}; for a new cluster, run haop init in another folder',
    )


def load_applied(start: Path) -> Project | None:
    """The project with the configuration that runs; None if none was applied. `start` may be a cluster's home.

    Raises:
        Refused: there is no project, or other users can change its files.
    """
    root = start if start.parent == placements.HOMES else _trusted(find(start))
    home = root if root.parent == placements.HOMES else _home(root)
    if not (path := _records(root, home) / _APPLIED_CONFIGURATION / CONFIG).exists():
        return None
    placement = placements.read(path.parent)
    spec = _spec(path, _document(path), placement)
    return _in_its_role(Project(root, spec, home if spec.deployment is COMPOSE else None, placement, is_applied=True))


def _in_its_role(project: Project) -> Project:
    stage = relation.stage_of(project.records)
    return replace(project, spec=project.spec.as_follower()) if stage and stage.has_one_node else project


def with_document(project: Project, document: Mapping[str, Any]) -> Project:
    """The project as it is with another `haop.toml`.

    Raises:
        SpecError: a key is not valid.
    """
    return replace(project, spec=ClusterSpec.from_toml(document, _kinds(project.placement)))


def _trusted(root: Path) -> Path:
    rendered = (f"{STACK}/{path.name}" for path in (root / STACK).glob("*"))
    privileges.require_trusted(root, CONFIG, ENV, STATE, STACK, *rendered)
    require_own_files(root)
    return root


def _document(path: Path) -> Mapping[str, Any]:
    try:
        return reading.parse(reading.read_text(path))
    except FileNotFoundError as error:
        raise BadConfiguration(f"{path} is missing", hint="write the applied one again: haop join") from error
    except (OSError, UnicodeDecodeError, reading.LimitError) as error:
        raise BadConfiguration(f"{path} cannot be read: {error}") from error
    except ValueError as error:
        twice = re.match(r"Cannot overwrite a value \(at line (\d+)", str(error))
        hint = reading.stray_key_hint(path, line=int(twice[1])) if twice else None
        if str(error).startswith(("Invalid value", "Expected newline", "Unclosed array")):
            hint = 'all values but numbers, true and false need quotes, as in keep = "30 days"'
        raise BadConfiguration(f"{path} is not valid TOML: {error}", hint=hint) from error


def _spec(path: Path, document: Mapping[str, Any], placement: Placement = _DEFAULT_PLACEMENT) -> ClusterSpec:
    try:
        return ClusterSpec.from_toml(document, _kinds(placement))
    except SpecError as error:
        hint = reading.stray_key_hint(path, key=error.key.rpartition(".")[2])
        raise BadConfiguration(f"{path}: {error}", hint=hint or f"the comments in {CONFIG} explain each key") from error


def _kinds(placement: Placement) -> list[type[Sidecar]]:
    return [kind for kind in sidecar_kinds() if not (kind.is_guard and placement.no_service)]
