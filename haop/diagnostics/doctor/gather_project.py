"""Examines the project folder: modes of secret files, `stack/`, files that git tracks."""

import os
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.operations import render, salvage
from haop.core.project import CONFIG, ENV, Project, Secrets
from haop.core.runtimes.compose import bundle
from haop.core.runtimes.local import preflight
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import PRIVATE_KEY
from haop.core.state.records.operations import EVENTS, SALVAGE
from haop.core.state.records.passwords import SECRETS_FOLDER, SUPERUSER_PASSWORDS
from haop.core.state.records.runtimes import NODE_FOLDERS, SERVICE_SECRETS
from haop.diagnostics.doctor import gather_files
from haop.diagnostics.doctor.facts import GitFacts, ProjectFacts, StackFacts
from haop.errors import HaopError
from haop.features import sidecar_kinds
from haop.model import saved_text
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.finding import Gap
from haop.system import privileges
from haop.system.programs import run

# In `.haop`: folders, keys and passwords that only their owner may read.
_PRIVATE = (
    SECRETS_FOLDER.name,
    f"{SERVICE_SECRETS.name}/",
    NODE_FOLDERS.name,
    PRIVATE_KEY.name,
    f"{SUPERUSER_PASSWORDS.name}*",
    SALVAGE.name,
    f"{SALVAGE.name}/*/",
)
# The same for files of the servers' user, who may have replaced them by links.
_SERVER_FILES = tuple(f"{NODE_FOLDERS.name}/*/{name}" for name in ("", "secrets", "secrets/*"))


def examine(
    project: Project, cluster: Cluster | Gap, secrets: Secrets | Gap, *, refusal: tuple[str, str] | Gap | None
) -> ProjectFacts:
    """Examine everything that needs no server."""
    try:
        mode = (project.root / ENV).stat().st_mode & 0o777
    except OSError:
        mode = None
    return ProjectFacts(
        folder=from_here(project.root),
        env_mode=mode,
        exposed=(*_exposed(project, _PRIVATE), *_as_server_user(project, lambda: _exposed(project, _SERVER_FILES))),
        writable=tuple(_writable(project)),
        open_snapshots=gather_files.open_snapshots(project),
        links=_as_server_user(project, lambda: _links(project)),
        leaks=secrets if isinstance(secrets, Gap) else tuple(_leaks(project, passwords(secrets))),
        stack=cluster if isinstance(cluster, Gap) else _stack(cluster),
        git=_git(project),
        refusal=refusal,
        variables=project.unexpanded_variables(),
        inside=tuple(_inside(project)),
        salvage_bytes=salvage.size(project),
        log_bytes=dict(_as_server_user(project, lambda: _logs(project))),
    )


def from_here(folder: Path) -> Path:
    """Return a folder's path relative to the current folder."""
    try:
        return Path(os.path.relpath(folder))
    except OSError:  # the current folder was deleted
        return folder


def passwords(secrets: Secrets) -> tuple[str, ...]:
    """The passwords that are long enough not to be an ordinary word."""
    candidates = (
        secrets.postgres_password,
        secrets.database_password,
        *({secrets.admin_password} - {secrets.postgres_password}),
        secrets.replication_password,
        secrets.rewind_password,
        secrets.monitor_password,
        *(secrets.values.get(key, "") for kind in sidecar_kinds() for key in kind.keys),
        *(value for key, value in secrets.values.items() if key.startswith("ROLE_") and key.endswith("_PASSWORD")),
    )
    return tuple(password for password in candidates if len(password) >= 8)


def _inside(project: Project) -> Iterator[str]:
    spec = project.spec
    if not spec.deployment.in_containers:
        yield f"the data of all nodes ({NODE_FOLDERS.in_project})"
    elif project.placement.no_home and spec.guard.enabled:
        yield f"the guard's records and configuration ({DOT_HAOP}), because {project.placement.no_home}"
    elif spec.guard.enabled and spec.deployment.has_guard and not spec.guard_is_service:
        yield f"what the guard needs to start again, as at boot, because it is no service ({CONFIG})"
    places = [(f"the data of {name}", volume) for name, volume in spec.application.volumes.items()]
    if not spec.hosts:
        places += [("the backups", str(archive.wal.parent)) for archive in ReceivesWal.among(spec.sidecars).values()]
    for what, path in places:
        if path.startswith("/") and Path(path).resolve().is_relative_to(project.root):
            yield f"{what} ({path})"


def _logs(project: Project) -> Iterator[tuple[str, int]]:
    for node in project.spec.nodes:
        with suppress(OSError):
            yield node.name, (NODE_FOLDERS.path(project) / node.name / "log").lstat().st_size


def _as_server_user[T](project: Project, read: Callable[[], Iterator[T]]) -> tuple[T, ...]:
    """Examine the nodes' folders with the rights of the servers' user, so that no link leads to root's files."""
    if project.spec.deployment.in_containers:
        return ()
    try:
        with preflight.server_user(project).files():
            return tuple(read())
    except HaopError, OSError:  # no user to run the servers as: another check reports it
        return ()


def _exposed(project: Project, patterns: Iterable[str]) -> Iterator[tuple[str, int]]:
    for pattern in patterns:
        for path in sorted(project.dot_haop.glob(pattern)):
            try:
                status = path.lstat()
            except OSError:
                continue
            # A link has no mode of its own.
            if status.st_mode & 0o077 and not stat.S_ISLNK(status.st_mode):
                yield str(path.relative_to(project.root)), status.st_mode & 0o777


def _writable(project: Project) -> Iterator[tuple[str, int]]:
    """Files that decide what haop runs and that other users can write. Symlinks have no mode of their own."""
    decisive = (project.root, project.root / CONFIG, project.dot_haop, project.stack, *sorted(project.stack.rglob("*")))
    for path in decisive:
        with suppress(OSError):
            status = path.lstat()
            if privileges.is_writable_by_others(status) and not stat.S_ISLNK(status.st_mode):
                yield str(path if path == project.root else path.relative_to(project.root)), status.st_mode & 0o777


def _links(project: Project) -> Iterator[tuple[str, str]]:
    """Yield the path and the target of each unexpected symbolic link in the nodes' folders.

    Only the data directory itself may be a link, to another disk.
    """
    for path in sorted(NODE_FOLDERS.path(project).glob("*/*")):
        with suppress(OSError):
            if path.name != "data":
                yield str(path.relative_to(project.root)), str(path.readlink())


def _leaks(project: Project, passwords: tuple[str, ...]) -> Iterator[str]:
    for path in (project.root / CONFIG, *sorted(project.stack.glob("*"))):
        try:
            text = saved_text.decode(path.read_bytes(), "replace")
        except OSError:
            continue
        if any(password in text for password in passwords):
            yield str(path.relative_to(project.root))


def _stack(cluster: Cluster) -> StackFacts | Gap:
    """Compare stack/ without creating certificates or secrets."""
    project, is_mounted = cluster.project, cluster.project.spec.runtime == "compose"
    if project.is_applied:
        return Gap(f"stack/ cannot be compared while {CONFIG} or {ENV} cannot be used")
    try:
        if is_mounted and not has_certificates(project):
            return StackFacts(mounts_missing=True)
        changes = render.compare(project, cluster.stack())
        edited = render.edited(project, changes)
    except (HaopError, OSError, UnicodeError) as problem:
        return Gap(f"stack/ cannot be compared: {problem}", failed=True)
    missing = is_mounted and not bundle.is_written(project)
    return StackFacts(stale=tuple(n for n in changes.diffs if n not in edited), edited=edited, mounts_missing=missing)


def has_certificates(project: Project) -> bool:
    """Whether every certificate exists; `Cluster.services` creates missing ones."""
    return all((project.tls / f"{name}.crt").exists() for name in ("ca", *(n.name for n in project.spec.nodes)))


def _git(project: Project) -> GitFacts | Gap:
    """Secret files that git tracks or does not ignore; none without a repository."""
    try:
        if not project.repository:
            return GitFacts()
        state = next((p.name for p in sorted(project.dot_haop.glob("*")) if p.is_file()), EVENTS.name)
        files = ("--", ENV, DOT_HAOP if project.dot_haop.is_symlink() else f"{DOT_HAOP}/{state}")
        tracked = _files(project.root, "--cached", *files)
        return GitFacts(tracked=tracked, unignored=_files(project.root, "--others", "--exclude-standard", *files))
    except (HaopError, OSError) as problem:
        return Gap(f"git does not answer: {problem}", failed=shutil.which("git") is not None)


# A repository's own configuration may name a program for git to run.
_GIT = ("git", "-c", "core.fsmonitor=false")


def _files(root: Path, *arguments: str) -> tuple[str, ...]:
    environment = {"HOME": os.environ["HOME"]} if "HOME" in os.environ else {}
    return tuple(run((*_GIT, "-C", str(root), "ls-files", *arguments), environment=environment).stdout.split())
