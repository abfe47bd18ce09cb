"""The lines that make the endpoint a service of the application's Compose project.

They go into a new override file. If Compose would not read a new one, they are appended to the last of the user's
files as a YAML document of their own, which Compose merges like another file. The user's lines are unchanged.
"""

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.adoption import application, override_text
from haop.adoption.record import AdoptedVolume, OldContainer, OldServer, Override
from haop.endpoint import guest
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.named_folder import folder_in
from haop.project import STATE, rendering
from haop.system import state_file

_LINES = re.compile(rf"(?ms)^{override_text.BEGIN}\r?$.*?^{override_text.END}\r?$\n?".encode())
_DEFAULT_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_SETS_COMPOSE_FILE = re.compile(rb"(?m)^\s*(export\s+)?COMPOSE_FILE\s*[=:]")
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
    """Render the override, and choose the file that it goes into.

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
    new = _new_file(Path(project.folder), [Path(file) for file in project.files])
    variables = {"HAOP_PORT": str(server.port)} if server.port != _INNER_PORT else {}
    if old.user == "postgres" and "PGUSER" not in old.environment:  # the role that psql had without -U
        variables["PGUSER"] = "postgres"
    relative = os.path.relpath(folder, Path(project.folder).resolve())
    text = rendering.override(
        {
            "heading": override_text.heading(relative, old.service),
            "end": override_text.END,
            "is_new": bool(new),
            "service": old.service,
            "cluster": spec.name,
            "keys": guest.KEYS,
            "entries": override_text.entries(spec),
            "project": project.name,
            "folder": relative,
            "mount": taken.mount,
            "variables": variables,
            "on_default": config.get("networks") == {"default": None},  # implicit; naming a network drops it
        }
    )
    return Override(
        project=replace(project, files=(*project.files, str(new))) if new else project,
        service=old.service,
        file=str(new or project.files[-1]),
        text=override_text.for_cluster(text, spec, image),
        # Not next to the original: the file may contain passwords, and git would not ignore the copy's name.
        copy=None if new else str(folder / STATE / f"{Path(project.files[-1]).name}.before-haop"),
    )


def default_file(folder: Path) -> Path | None:
    """The file that a plain `docker compose` reads in that folder."""
    return next((folder / name for name in _DEFAULT_NAMES if (folder / name).exists()), None)


def _new_file(folder: Path, files: list[Path]) -> Path | None:
    """A new override file that a plain `docker compose` would read; None if Compose would read no new file."""
    default = default_file(folder)
    overrides = [(folder / name).with_suffix(f".override{Path(name).suffix}") for name in _DEFAULT_NAMES]
    env = folder / ".env"
    sets_compose_file = "COMPOSE_FILE" in os.environ or (env.is_file() and _SETS_COMPOSE_FILE.search(env.read_bytes()))
    if not default or files != [default] or sets_compose_file or any(map(os.path.lexists, overrides)):
        return None
    return default.with_suffix(f".override{default.suffix}")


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
        _replace(file, _LINES.sub(lambda _: text.encode(), file.read_bytes()))


def file_in(folder: Path) -> Path | None:
    """The Compose file of that folder that has haop's lines."""
    return next(
        (file for file in sorted(folder.glob("*.y*ml")) if file.is_file() and _LINES.search(file.read_bytes())), None
    )


def written(override: Override) -> str:
    """The lines that the file has, if any."""
    found = Path(override.file).is_file() and _LINES.search(Path(override.file).read_bytes())
    return found[0].decode() if found else ""


def _naming(text: str, override: Override, root: Path) -> str:
    folder = os.path.relpath(root, Path(override.project.folder).resolve())
    return override_text.with_folder(text, folder, override.service)


def for_present_service(override: Override, volume: str) -> Override:
    """The lines, for a service that may have got another mount point or other networks since they were lost."""
    config = application.service(override.project, override.service)
    text = override_text.with_networks(override.text, on_default=config.get("networks") == {"default": None})
    if mounts := mounts_of(config, volume):
        text = override_text.with_mounts(text, [mount["target"] for mount in mounts])
    return replace(override, text=text)


def service_without_lines(override: Override, private: Path) -> Mapping[str, Any]:
    """The service as the user's own files declare it."""
    merged = configuration_without_lines(override, private, override.service)
    return {**merged["services"][override.service], "volumes": application.mounts(merged, override.service)}


def configuration_without_lines(override: Override, private: Path, *services: str) -> dict[str, Any]:
    """The merged configuration of the user's own files; `private` is a folder for a file with its secrets."""
    file, own = Path(override.file), private / "secrets" / f"{os.getpid()}.yaml"
    text = _LINES.sub(b"", file.read_bytes()) if file.exists() else b""
    chosen = dict.fromkeys([str(default_file(Path(override.project.folder))), override.file])  # by Compose
    files = [str(own) if each == override.file else each for each in override.project.files or chosen]
    with application.temporary(own, text.decode() if text.strip() else "services: {}"):
        return application.configuration(replace(override.project, files=files), *services)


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
    text = _LINES.sub(b"", file.read_bytes())
    if not override.copy and not text.strip():
        state_file.remove(file)
    elif copy.is_file() and copy.read_bytes().rstrip(b"\n") == text.rstrip(b"\n"):
        _replace(file, copy.read_bytes())
    else:
        _replace(file, text)


def _replace(file: Path, text: bytes) -> None:
    state_file.replace(file, text, mode=file.stat().st_mode & 0o777 if file.exists() else 0o644)
