"""The applied configuration: the files that `haop up` has taken from the project folder. Only these files run.

Each set of files is a folder with a link `.current` to its present version, so that all its files change at once.
`templates/compose/apply.sh.j2` writes the same layout into volumes, and into the cluster's state directory.
"""

import hashlib
import os
import shutil
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path, PurePath

from haop.core.project import CONFIG, ENV, Project, private_folder, project_folder
from haop.core.state import declarations, directory
from haop.core.state.record import DOT_HAOP, Deleted
from haop.core.state.records.configuration import (
    ADOPTION,
    CURRENT,
    NEXT,
    ORIGINAL_COMPOSE_FILE,
    PLACEMENT,
    PRIVATE_KEY,
    PROTECTED_CONTAINER,
    STAGED_CONFIGURATION,
    STAGED_ENV,
    TLS_FOLDER,
)
from haop.model.config.sidecar_roles import StoresConfiguration
from haop.system import package, state_file
from haop.system.files import sync_folder
from haop.system.tolerance import tolerated

type Files = Mapping[str, bytes]  # by their relative paths

TLS = TLS_FOLDER.in_project
PACKAGE = "package-digest"
PACKED = "configuration.json"  # the name of all files together, among the secrets of a service
# Begins the packed names over hosts. An earlier release then refuses them, where it would restore onto those hosts.
OF_HOSTS = "hosts/"
_AUTHORITY_KEY = PRIVATE_KEY.named("ca").in_project
# Needed by no service, but by `haop join` and `haop restore machine`.
_KEPT_FOR_JOIN = (
    ".gitignore",
    f"{ENV}.example",
    ADOPTION.in_project,
    PROTECTED_CONTAINER.in_project,
    ORIGINAL_COMPOSE_FILE.in_project,
    _AUTHORITY_KEY,
)


def stage(project: Project, read_applied: Callable[[], Files]) -> None:
    """Write `haop.toml`, `.env` and the certificates to a staging file, without changing what runs.

    They become the cluster's applied configuration when the services are next created.
    """
    files = {str(path.relative_to(project.root)): path.read_bytes() for path in _paths_for_join(project)}
    if project.is_applied and not _has_authority(project):  # its key must not be lost with the folder's
        previous = read_applied()
        files |= {name: previous[name] for name in previous.keys() - files_for_guard(previous).keys()}
        if not (project.authority / "ca.crt").exists():
            restore_missing_files(project.root, previous, only=TLS)
    if (adoption := ADOPTION.path(project)).exists():
        files[ADOPTION.in_project] = adoption.read_bytes()
    files |= {f"{TLS}/{path.name}": path.read_bytes() for each in ("*.crt", "*.key") for path in project.tls.glob(each)}
    files |= {name: project.text(name).encode() for name in (CONFIG, ENV)}
    files[PLACEMENT.name] = PLACEMENT.encode(project.placement)
    files[PACKAGE] = package.digest().encode()  # the guard restarts with a newer haop, and `haop list` compares it
    if STAGED_CONFIGURATION.read_if_intact(project) != (texts := _as_texts(files)):
        STAGED_CONFIGURATION.write(project, texts)
    if STAGED_ENV.read_if_intact(project) != files[ENV]:
        STAGED_ENV.write(project, files[ENV])


def is_of_this_haop(project: Project) -> bool:
    """Return whether this haop has applied the configuration. Earlier releases may not have said which one has."""
    try:
        return (project.applied / PACKAGE).read_bytes() == package.digest().encode()
    except OSError:
        return False


def as_applied(project: Project) -> Project:
    """Return a copy of the project that counts as the configuration which the cluster runs. Writes nothing.

    The copy holds the current text of `.env` in memory, and has no pending edits.
    """
    return replace(project, is_applied=True, env=project.text(ENV), edits=())


def env_path(project: Project) -> Path:
    """Return the path of a file with the project's `.env`, for Compose.

    If haop has edited `.env` in memory, the file has that text only after `stage`.
    """
    for folder in (project.root, project.applied):
        if project.env is None or _has_content(folder / ENV, project.env.encode()):
            return folder / ENV
    return STAGED_ENV.path(project)


def _paths_for_join(project: Project) -> list[Path]:
    return [path for pattern in _KEPT_FOR_JOIN for path in project.root.glob(pattern)]


def _has_authority(project: Project) -> bool:
    """Return whether the project folder has the applied certificate authority, with its private key."""
    certificate = project.tls / "ca.crt"
    if not (certificate.exists() and (project.authority / "ca.key").exists()):
        return False
    return _has_content(project.authority / "ca.crt", certificate.read_bytes())


def _has_content(path: Path, content: bytes) -> bool:
    try:
        return path.stat().st_size == len(content) and path.read_bytes() == content
    except OSError:
        return False


def read_staged(project: Project) -> Files:
    """Return the configuration files that are staged to be applied; none before the first call of `stage`."""
    return _as_files(STAGED_CONFIGURATION.read(project) or {})


def files_for_guard(files: Files) -> Files:
    """Return the files that the guard gets: all but the ones that only `haop join` needs.

    The guard signs no certificate.
    """
    return {name: content for name, content in files.items() if not any(map(Path(name).match, _KEPT_FOR_JOIN))}


def secret_for(project: Project, service: str) -> bytes | None:
    """Return the staged files that a new machine would need, packed; None unless the service is to have them."""
    sidecar = StoresConfiguration.among(project.spec.sidecars).get(service)
    if not (sidecar and sidecar.include_configuration and (files := read_staged(project))):
        return None
    prefix = OF_HOSTS if project.spec.hosts else ""
    return encode({prefix + name: content for name, content in files.items() if is_portable(Path(name))})


def is_portable(path: PurePath) -> bool:
    """Return whether a relative path is that of an applied file which is valid on another machine, too."""
    return str(path) in {CONFIG, ENV, *_KEPT_FOR_JOIN} or (str(path.parent) == TLS and path.suffix in {".crt", ".key"})


def restore_missing_files(root: Path, files: Files, *, only: str = "") -> list[str]:
    """Write the applied files that `root` lacks, and return their names. `only` limits the names to a prefix.

    `haop.toml` and `ca.crt` come last, so that an interrupted call can be repeated.
    """
    private_folder.settle(root)
    names = [name for name in files if name.startswith(only) and name not in {PLACEMENT.name, PACKAGE}]
    missing = sorted((name for name in names if not (root / name).exists()), key=lambda n: (n == CONFIG, "ca.crt" in n))
    for name in missing:
        is_secret = name == ENV or (name.startswith(DOT_HAOP) and not name.endswith(".crt"))
        state_file.replace(root / name, files[name], mode=0o600 if is_secret else 0o644)
    private_folder.settle(root)  # links a new `.env`
    return missing


def encode(files: Files) -> bytes:
    """Pack files into one JSON object, as the project's volume stores them."""
    return STAGED_CONFIGURATION.encode(_as_texts(files))


def decode(content: bytes) -> Files:
    """Unpack the files that `encode` has packed into one JSON object."""
    return _as_files(STAGED_CONFIGURATION.decode(content))


def _as_texts(files: Files) -> dict[str, str]:
    return {name: files[name].decode(errors="surrogateescape") for name in sorted(files)}


def _as_files(texts: Mapping[str, str]) -> Files:
    return {name: text.encode(errors="surrogateescape") for name, text in texts.items()}


def read_folder(folder: Path) -> Files:
    """Read all files below a folder, and return their contents by relative path."""
    return {str(path.relative_to(folder)): path.read_bytes() for path in sorted(folder.rglob("*")) if path.is_file()}


def digest(files: Files) -> str:
    """Return a hash of the files' names and contents."""
    hashes = sorted((name, hashlib.sha256(content).digest()) for name, content in files.items())
    return hashlib.sha256(repr(hashes).encode()).hexdigest()[:32]


def version(project: Project) -> str | None:
    """Return an identifier that changes whenever another configuration is applied; None if none is applied."""
    with suppress(OSError):
        return project.applied.readlink().name
    return CURRENT if os.path.lexists(project.applied) else None


def publish_configuration(project: Project) -> None:
    """Make the files from `stage` the applied configuration in `.haop`; do nothing if there is a state directory."""
    if project.records == project.dot_haop and (files := read_staged(project)):
        publish(project.applied.parent, files_for_guard(files), private=True)
        if project.spec.hosts:
            project_folder.claim(project)


def publish(folder: Path, files: Files, *, private: bool = False) -> None:
    """Write the files as a new version in `folder`, switch its link `.current`, and delete the older versions.

    Unless `private`, the servers' user can read the files.
    """
    current, name = folder / CURRENT, f".{digest(files)}"
    if current.is_symlink() and current.readlink().name == name and current.is_dir():
        return
    for each in (folder.parent, folder):
        state_file.make_folder(each)
        each.chmod(0o700 if private and each == folder else 0o755)
    shutil.rmtree(folder / name, ignore_errors=True)
    for path, content in files.items():
        state_file.replace(folder / name / path, content, mode=0o600 if private else 0o644)
    for each in (folder / name, *(path for path in (folder / name).rglob("*") if path.is_dir())):
        each.chmod(0o755)  # whatever the umask is
        sync_folder(each)
    (link := folder / NEXT).unlink(missing_ok=True)
    link.symlink_to(name)
    if current.is_dir() and not current.is_symlink():  # a copy of the folder has followed the link
        shutil.rmtree(current)
    link.replace(current)
    sync_folder(folder)
    for old in [each for each in folder.iterdir() if each.name not in {CURRENT, name}]:
        shutil.rmtree(old)


def delete(project: Project) -> None:
    """Delete the applied configuration of a cluster whose data are deleted, and move its records into `.haop`."""
    project_folder.write(project, None)
    if project.records != project.dot_haop:
        directory.delete(project.records, project.dot_haop)
    with tolerated("parts of the applied configuration are left", OSError):
        declarations.delete(project.dot_haop, Deleted.WITH_CONFIGURATION)
