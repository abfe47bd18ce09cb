"""Writes the bundle of configuration and secrets that the one-shot service `haop_apply` copies into volumes.

The bundle is a tar file with a folder for each volume. Its checksum is a variable of that service, so Compose creates
the service again, and runs it, exactly when the bundle has changed. The service's script is `apply.sh`.
"""

import hashlib
import io
from collections.abc import Mapping
from pathlib import Path

from haop.core.project import Project, applied
from haop.core.project.applied import Files
from haop.core.state import declarations
from haop.core.state.records.passwords import SECRETS_FOLDER
from haop.core.state.records.runtimes import BUNDLE, BUNDLE_VARIABLES, SERVICE_SECRETS
from haop.model.service import Service
from haop.system import package, state_file

APPLY = "haop_apply"  # no node can have an underscore in its name
STACK_VOLUME, PROJECT_VOLUME = "haop_stack", "haop_project"
_ENDPOINT_VOLUME, PRIVATE = "haop_endpoint", "private"  # of an adopted service; its folder of secrets
RECORDS_VOLUME = "haop_records"  # the mirror of the state directory
PROJECT_FILES = "files.json"  # in PROJECT_VOLUME
CHANGED = ".changed"  # in a volume of secrets; its time is that of their last change
_SECRETS_SUFFIX = "_secrets"
# A new CA certificate has the same key, so the old one stays valid. The configuration is read anew for each upload.
_WITHOUT_RESTART = {"ca.crt", applied.PACKED}


def secrets_volume(service: str) -> str:
    """Return the name of the volume with a service's secrets, without the cluster's prefix."""
    return f"{service}{_SECRETS_SUFFIX}"


def is_applied_volume(name: str) -> bool:
    """Return whether a volume of the stack holds applied configuration or secrets, and no data."""
    return name.startswith("haop_") or name.endswith(_SECRETS_SUFFIX)


def write(project: Project, services: Mapping[str, Service], hba: str = "") -> None:
    """Write the secret files of `services`, and the tar file with the configuration and secrets of all services.

    No volume changes until the one-shot service `haop_apply` unpacks that file, the bundle. In it, the text `hba`
    precedes the rules of `pg_hba.conf`.
    """
    state_file.make_folder(SECRETS_FOLDER.path(project.dot_haop), mode=0o700)
    for service in services.values():
        folder = SERVICE_SECRETS.named(service.name).path(project)
        files = {str(name): text.encode() for name, text in service.secrets.items()}
        if service.runs_haop:
            files[package.ARCHIVE] = _code(project, folder / package.ARCHIVE)
        _write_secrets(folder, files)
        if project.placement.no_home:  # else apply.sh creates it
            for entry in (each for each in declarations.entries() if each.name in service.folders):
                entry.path(project.dot_haop).mkdir(exist_ok=True)
                entry.path(project.dot_haop).chmod(0o755)  # whatever the umask is: the container's user is another one
    content = _pack(_files_by_folder(project, hba))
    scripts = project.spec.compose.init_scripts
    variables = {
        "HAOP_BUNDLE": hashlib.sha256(content).hexdigest(),
        "HAOP_DOCKER_SOCKET": group_and_mode(Path(project.placement.socket)),
        "HAOP_INIT_SCRIPTS": _metadata_digest(project.root / scripts) if scripts else "",
    }
    text = "".join(f"{name}={value}\n" for name, value in variables.items())
    if BUNDLE.read(project) != content:
        BUNDLE.write(project, content)
    if BUNDLE_VARIABLES.read(project) != text:
        BUNDLE_VARIABLES.write(project, text)


def is_written(project: Project) -> bool:
    """Return whether both inputs of the service `haop_apply` exist: the configuration's tar file, and its variables."""
    return BUNDLE.exists(project) and BUNDLE_VARIABLES.exists(project)


def variables(project: Project) -> list[str]:
    """Return the environment variables of the one-shot service `haop_apply`, as NAME=value."""
    return BUNDLE_VARIABLES.path(project).read_text(encoding="utf-8").splitlines()


def _files_by_folder(project: Project, hba: str) -> dict[str, Files]:
    """Return the files of the bundle, by folder: one for each volume, and some for the state directory."""
    spec, stack = project.spec, {**applied.read_folder(project.stack)}
    if hba:
        stack["pg_hba.conf"] = hba.encode() + stack["pg_hba.conf"]
    names = (*(node.name for node in spec.nodes), *spec.sidecars)
    secrets = {name: applied.read_folder(SERVICE_SECRETS.named(name).path(project)) for name in names}
    for name in spec.sidecars:
        if packed := applied.secret_for(project, name):
            secrets[name] = {**secrets[name], applied.PACKED: packed}
    folders = {STACK_VOLUME: stack, **{secrets_volume(name): files for name, files in secrets.items() if files}}
    if configuration := applied.read_staged(project):
        folders[PROJECT_VOLUME] = {PROJECT_FILES: applied.encode(configuration)}
        folders["home/project"] = applied.files_for_guard(configuration)
    for name in spec.application.sidecars:
        scripts = {path.removeprefix(f"{name}/"): each for path, each in stack.items() if path.startswith(f"{name}/")}
        folders[_ENDPOINT_VOLUME] = scripts | {f"{PRIVATE}/{path}": each for path, each in secrets[name].items()}
    return folders


def _pack(folders: Mapping[str, Files]) -> bytes:
    """Return the folders as a tar file without times or owners, so that it changes only with the files."""
    import tarfile  # noqa: PLC0415 - `haop status` loads this module

    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for folder, files in sorted(folders.items()):
            changed = applied.digest({name: content for name, content in files.items() if name not in _WITHOUT_RESTART})
            entries = {f"{folder}.digest": f"{applied.digest(files)} {changed}\n".encode()}
            entries |= {f"{folder}/{name}": content for name, content in sorted(files.items())}
            for name, content in entries.items():
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                is_private = folder == "home/project" or name.startswith(f"{_ENDPOINT_VOLUME}/{PRIVATE}/")
                entry.mode = 0o600 if is_private else 0o555 if name.endswith(".sh") else 0o444
                archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def group_and_mode(socket: Path) -> str:
    """Return `GID:MODE` for a folder that exactly the users of Docker's socket may enter.

    It applies to the state directories.
    """
    try:
        status = socket.stat()
    except OSError:
        return "0:700"
    return f"{status.st_gid}:{'777' if status.st_mode & 0o002 else '770' if status.st_mode & 0o020 else '700'}"


def _metadata_digest(folder: Path) -> str:
    """Return a digest of the names, sizes and times of a folder's files, which may be too large to read."""
    files = {path.name: f"{path.lstat().st_size} {path.lstat().st_mtime_ns}".encode() for path in folder.glob("*")}
    return applied.digest(files)


def _code(project: Project, archive: Path) -> bytes:
    """Return the zip file with haop's code for a service that has the file `archive` so far.

    The service's script in `stack/` starts that code, so the code changes only after this haop has rendered `stack/`
    and staged the configuration.
    """
    if archive.exists() and applied.read_staged(project).get(applied.PACKAGE) != package.digest().encode():
        return archive.read_bytes()
    return package.archive_for(archive)


def _write_secrets(folder: Path, files: Files) -> None:
    """Write one file per secret, and remove the other files of the folder."""
    if files:
        folder.mkdir(mode=0o700, exist_ok=True)
    for name, content in files.items():
        path = folder / name
        if not path.exists() or path.read_bytes() != content:
            path.touch(mode=0o600)
            path.chmod(0o600)  # with mode 0444 only root could write to it
            path.write_bytes(content)
        path.chmod(0o444)
    for path in [each for each in folder.glob("*") if each.name not in files]:
        path.unlink()
