"""The lines that make the endpoint a service of the application's Compose project.

They are a new override file, or are appended to one of the user's files as a YAML document of their own, which Compose
merges like another file. The user's lines are unchanged. `start.py` chooses the file.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.adoption import application
from haop.adoption.record import AdoptedVolume, ComposeProject, OldContainer, OldServer, Override
from haop.application import override_text
from haop.application.markers import END, LINES
from haop.endpoint import adopted_service
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.named_folder import folder_in
from haop.project import STATE, rendering
from haop.system import state_file

_DEFAULT_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_INNER_PORT = 5432


def plan(
    old: OldContainer,
    server: OldServer,
    config: Mapping[str, Any],
    folder: Path,
    spec: ClusterSpec,
    *,
    image: str | None,
) -> Override:
    """Render the lines; they have no file yet.

    Args:
        old: the container of a Compose service.
        server: the server in that container.
        config: the merged Compose configuration of that service.
        folder: the folder of the new haop project.
        spec: the new cluster.
        image: the image for the service; None: its own.
    """
    taken, project = AdoptedVolume.of(old.mounts, server.data, server.major), old.project
    assert taken
    assert project
    assert old.service
    variables = {"HAOP_PORT": str(server.port)} if server.port != _INNER_PORT else {}
    if old.user == "postgres" and "PGUSER" not in old.environment:  # the role that psql had without -U
        variables["PGUSER"] = "postgres"
    keys = dict(adopted_service.KEYS)
    if old.has_health_check and not config.get("healthcheck", {}).get("test"):
        # The image's check may look for the server's process or files, and other services may wait for it.
        keys["healthcheck"] = {"test": ["CMD", "pg_isready", "--host=127.0.0.1", f"--port={server.port}"]}
    relative = os.path.relpath(folder, Path(project.folder).resolve())
    text = rendering.override(
        {
            "heading": override_text.heading(relative, old.service),
            "end": END,
            "service": old.service,
            "cluster": spec.name,
            "keys": keys,
            "entries": override_text.entries(spec),
            "project": project.name,
            "folder": relative,
            "mount": taken.mount,
            "variables": variables,
            "on_default": config.get("networks") == {"default": None},  # implicit; naming a network drops it
        }
    )
    text = override_text.for_cluster(text, spec, image)
    return Override(project=project, service=old.service, file="", copy=None, text=text)


def default_file(folder: Path) -> Path | None:
    """The file that a plain `docker compose` reads in that folder."""
    return next((folder / name for name in _DEFAULT_NAMES if (folder / name).exists()), None)


def override_files(folder: Path) -> list[Path]:
    """The files that a plain `docker compose` may read after that one."""
    paths = ((folder / name).with_suffix(f".override{Path(name).suffix}") for name in _DEFAULT_NAMES)
    return [*filter(os.path.lexists, paths)]


def is_written(override: Override) -> bool:
    """Whether the file contains the override; a new version of the file may have dropped it."""
    return bool(written(override))


def write(override: Override, volume: str) -> None:
    """Add the override to its file, and verify the merged configuration. Idempotent.

    Raises:
        HaopError: the service would not be the endpoint, or would mount the volume; the file is unchanged.
    """
    if is_written(override):
        return
    append(override)
    try:
        _verify(override, volume)
    except BaseException:
        remove(override)
        raise


def move(old: Override, new: Override, volume: str) -> None:
    """As `write`, and take the lines out of their former file. First that: Compose rejects them if it reads both."""
    if is_written(old) and old.file == new.file:
        update(new)
        return
    if not is_written(old):
        write(new, volume)
        return
    file = Path(old.file).resolve()
    before = file.read_bytes()
    remove(old)
    try:
        write(new, volume)
    except BaseException:
        _replace(file, before)
        raise


def located(override: Override, root: Path) -> Override:
    """The lines as the folder has them, if it does: a checkout may have them in another file than the recorded one."""
    folder, files = Path(override.project.folder), [*override.project.files]
    if not is_written(override) and (file := file_in(folder)):
        is_read = str(file) in files or file in override_files(folder)  # else it may be the user's backup of a file
        if is_read:
            copy = copy_path(str(file), root) if without_lines(file).strip() else None
            override = replace(override, file=str(file), copy=copy)
    project = replace(override.project, files=files_of(override))
    return replace(override, project=project, text=written(override) or override.text)


def files_of(override: Override) -> list[str]:
    """The files of its start, also if Compose chooses them."""
    files = [*override.project.files]
    if not files and (default := default_file(Path(override.project.folder))):
        files.append(str(default))
    return [*dict.fromkeys([*files, override.file])]


def copy_path(file: str, root: Path) -> str:
    """Not next to the original: the file may contain passwords, and git would not ignore the copy's name."""
    return str(root / STATE / f"{Path(file).name}.before-haop")


def append(override: Override) -> None:
    """Add the lines to their file. Raises `HaopError` if that was to be new, and is not."""
    file = Path(override.file).resolve()
    text = file.read_bytes() if file.exists() else b""
    if not override.copy and text.strip():
        raise HaopError(f"{file} was created meanwhile", hint="move it away")
    if override.copy:
        state_file.replace(Path(override.copy), text, mode=0o600)
    _replace(file, text + (b"\n" if text and not text.endswith(b"\n") else b"") + override.text.encode())


def named_folder(override: Override) -> Path | None:
    """The folder of haop's project that the lines in the file name; None without them."""
    named = is_written(override) and folder_in(written(override))
    return Path(override.project.folder, named) if named else None


def rewrite(override: Override, root: Path) -> Override:
    """Let the lines in the file name this folder of haop's project, and the Compose project's present name."""

    def renamed(text: str) -> str:
        return override_text.with_project(_naming(text, override, root), override.project.name)

    put(override, renamed(written(override)))
    return replace(override, text=renamed(override.text))


def naming(override: Override, root: Path) -> Override:
    """With lines that name this folder of haop's project. The file does not change."""
    return replace(override, text=_naming(override.text, override, root))


def update(override: Override) -> None:
    """Replace the lines in the file by these.

    Raises:
        HaopError: Compose does not accept them; the file is unchanged.
    """
    before = written(override)
    put(override, override.text)
    try:
        _merged(override, "take your own changes out of these lines")
    except BaseException:
        put(override, before)
        raise


def is_for_hosts(override: Override) -> bool:
    """Whether the lines in the file are those for a cluster over several hosts."""
    return override_text.is_for_hosts(written(override))


def put(override: Override, text: str) -> None:
    """Replace the lines that the file has."""
    file = Path(override.file).resolve()
    if text != written(override):
        _replace(file, LINES.sub(lambda _: text.encode(), file.read_bytes()))


def file_in(folder: Path) -> Path | None:
    """The Compose file of that folder that has haop's lines."""
    return next(
        (file for file in sorted(folder.glob("*.y*ml")) if file.is_file() and LINES.search(file.read_bytes())), None
    )


def written(override: Override) -> str:
    """The lines that the file has, if any."""
    found = Path(override.file).is_file() and LINES.search(Path(override.file).read_bytes())
    return found[0].decode() if found else ""


def _naming(text: str, override: Override, root: Path) -> str:
    folder = os.path.relpath(root, Path(override.project.folder).resolve())
    return override_text.with_folder(text, folder, override.service)


def without_lines(file: Path) -> bytes:
    """What the user has written in that file."""
    return LINES.sub(b"", file.read_bytes()) if file.exists() else b""


def service_without_lines(override: Override, private: Path) -> Mapping[str, Any]:
    """The service as the user's own files declare it."""
    merged = configuration_without_lines(override, private, override.service)
    return {**merged["services"][override.service], "volumes": application.mounts(merged, override.service)}


def configuration_without_lines(override: Override, private: Path, *services: str) -> dict[str, Any]:
    """The merged configuration of the user's own files; `private` is a folder for a file with its secrets."""
    with project_without_lines(override, private) as own:
        return application.configuration(own, *services)


@contextmanager
def project_without_lines(override: Override, private: Path) -> Iterator[ComposeProject]:
    """The project of the user's own files, for the duration of the block."""
    file, own = Path(override.file), private / "secrets" / f"{os.getpid()}.yaml"
    text = without_lines(file)
    files = [str(own) if each == override.file else each for each in files_of(override)]
    with application.temporary(own, text.decode() if text.strip() else "services: {}"):
        yield replace(override.project, files=files)


def network(override: Override) -> str:
    """A network of the application on which it reaches the service."""
    found = application.configuration(override.project, override.service)
    own = (name for name in found["services"][override.service]["networks"] if name != override_text.NETWORK)
    return str(found["networks"][next(own)]["name"])


def mounts_of(config: Mapping[str, Any], volume: str) -> list[Mapping[str, Any]]:
    return [mount for mount in config.get("volumes", ()) if mount.get("source") == volume]


def _merged(override: Override, hint: str) -> Mapping[str, Any]:
    try:
        merged = application.service(override.project, override.service)
    except HaopError as error:
        raise HaopError(f"Compose cannot read haop's lines in {override.file}: {error.message}", hint=hint) from error
    if "io.haop.guest" not in merged.get("labels", {}):
        raise HaopError(f"Compose ignores haop's lines in {override.file}", hint=hint)
    return merged


def _verify(override: Override, volume: str) -> None:
    if mounts_of(_merged(override, "update Docker Compose"), volume):
        raise HaopError(
            f"{override.service} mounts {volume} twice", hint="remove its second mount from your Compose file"
        )


def remove(override: Override) -> None:
    """Remove the override from its file, and keep the user's later additions. Idempotent."""
    file, copy = Path(override.file).resolve(), Path(override.copy or os.devnull)
    if not file.exists():
        return
    text = LINES.sub(b"", file.read_bytes())
    if not override.copy and not text.strip():
        state_file.remove(file)
    elif copy.is_file() and copy.read_bytes().rstrip(b"\n") == text.rstrip(b"\n"):
        _replace(file, copy.read_bytes())
    else:
        _replace(file, text)


def _replace(file: Path, text: bytes) -> None:
    state_file.replace(file, text, mode=file.stat().st_mode & 0o777 if file.exists() else 0o644)
