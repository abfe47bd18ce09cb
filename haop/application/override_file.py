"""Reads, writes and removes the override in the application's Compose file.

The override is a file of its own, or a further YAML document in one of the user's files, which Compose merges like
another file. Only `write` and `remove` change a file, and they leave the user's text as it is.
"""

import os
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.application import compose_project, markers, override_text
from haop.application.markers import OVERRIDE_BLOCK
from haop.application.override import Override
from haop.core.state.records.configuration import ORIGINAL_COMPOSE_FILE
from haop.errors import HaopError, Refused
from haop.model import saved_text
from haop.model.hint import Hint
from haop.model.named_folder import folder_in
from haop.system import state_file

# Formatters and linters put `---` before the override's first comment. Compose rejects a document without content.
_EMPTY_DOCUMENT = re.compile(rb"(?m)^---[ \t]*\r?\n(?=(?:[ \t]*(?:#.*|\r)?\n)*(?:---|\Z))")
_COMMENT = re.compile(rb"(?m)^[ \t]*#.*")


def read(override: Override) -> str:
    """Return the block that haop has added to the user's Compose file, as it is on disk; "" if it is missing."""
    found = OVERRIDE_BLOCK.search(_content(Path(override.file)))
    return found[0].decode() if found else ""


def write(override: Override, *, verify: Callable[[Override], object] | None = None) -> None:
    """Write the override into its file, in place of the present override or else at the end.

    If `verify` then raises, the change is undone.

    Raises:
        HaopError: the file was to be new, and somebody has created it.
    """
    before = read(override)
    if not before:
        _append(override)
    elif override.text != before:
        file = Path(override.file).resolve()
        _replace(file, OVERRIDE_BLOCK.sub(lambda _: override.text.encode(), _content(file)))
    try:
        if verify:
            verify(override)
    except BaseException:
        if before:
            write(replace(override, text=before))
        else:
            remove(override)
        raise


def remove(override: Override) -> None:
    """Remove the override from its file, and keep the user's later additions. Idempotent."""
    file, backup = Path(override.file).resolve(), Path(override.copy or os.devnull)
    if not file.exists():
        return
    text = user_text(file)
    if not override.copy and not text.strip():
        state_file.remove(file)
    elif backup.is_file() and backup.read_bytes().rstrip(b"\n") == text.rstrip(b"\n"):
        _replace(file, backup.read_bytes())
    else:
        _replace(file, text)


def is_written(override: Override) -> bool:
    """Return whether the file contains an override; a new version of the file may have dropped it."""
    return bool(read(override))


def as_on_disk(override: Override, root: Path) -> Override:
    """Return the override with the file and text that the folder has: a checkout may have it in another file."""
    folder, files = Path(override.project.folder), [*override.project.files]
    if not is_written(override) and (file := file_with_override(folder)):
        # A file that Compose does not read may be the user's backup of another one.
        is_read = str(file) in files or file in compose_project.override_files(folder)
        if is_read:
            backup = backup_path(str(file), root) if user_text(file).strip() else None
            override = replace(override, file=str(file), copy=backup)
    project = replace(override.project, files=compose_files(override))
    return replace(override, project=project, text=read(override) or override.text)


def compose_files(override: Override) -> list[str]:
    """Return the Compose files of a start with this override, also if Compose chooses them."""
    files = [*override.project.files]
    if not files and (default := compose_project.default_file(Path(override.project.folder))):
        files.append(str(default))
    return [*dict.fromkeys([*files, override.file])]


def backup_path(file: str, root: Path) -> str:
    """Return the path for the backup of a Compose file, in the project folder `root`.

    It is not next to the original: the file may contain passwords, and git would not ignore the backup's name.
    """
    return str(root / ORIGINAL_COMPOSE_FILE.named(Path(file).name).in_project)


def named_folder(override: Override) -> Path | None:
    """Return the project folder that the override in the file names; None if the file has no override."""
    named = is_written(override) and folder_in(read(override))
    return Path(override.project.folder, named) if named else None


def is_for_hosts(override: Override) -> bool:
    """Return whether the override in the file is for a cluster over several hosts."""
    return override_text.is_for_hosts(read(override))


def file_with_override(folder: Path) -> Path | None:
    """Return the folder's Compose file that has an override, if any."""
    return next((file for file in sorted(folder.glob("*.y*ml")) if OVERRIDE_BLOCK.search(_content(file))), None)


def require_utf8(file: Path) -> None:
    """Refuse a file that is not UTF-8: Compose also reads UTF-16, but haop edits the file's bytes."""
    if not (encoding := saved_text.encoding_of(_content(file))).startswith("utf-8"):
        raise Refused(f"haop cannot edit {file}: it is saved as {encoding.upper()}", hint="save it as UTF-8")


def require_separable(override: Override) -> None:
    """Refuse if the file has the override among the user's own keys, without the markers that tell them apart."""
    require_utf8(Path(override.file))
    content = _content(Path(override.file))
    if markers.has_override_keys(content) and not OVERRIDE_BLOCK.search(content):
        raise Refused(
            f"haop cannot tell its override in {override.file} from your lines: the comments around it are gone",
            hint=Hint(
                f"in that file, delete the keys that haop has added to {override.service}, and the networks and "
                f"volumes named haop-*; then write the override again: haop adopt {override.service}",
                "adopt",
            ),
        )


def user_text(file: Path) -> bytes:
    """Return the content of a Compose file without the override, in a form that Compose can read, or blank."""
    text, count = OVERRIDE_BLOCK.subn(b"", _content(file))
    if not count:
        return text
    text = _EMPTY_DOCUMENT.sub(b"", text)
    has_only_comments = text.strip() and not _COMMENT.sub(b"", text).strip()
    return text + b"\nservices: {}\n" if has_only_comments else text


def verified_service(
    override: Override, hint: str = "take your own changes out of haop's override"
) -> Mapping[str, Any]:
    """Return the service's merged configuration. Raises `HaopError` if Compose rejects or ignores the override."""
    try:
        merged = compose_project.service_config(override.project, override.service)
    except HaopError as error:
        raise HaopError(
            f"Compose cannot read haop's override in {override.file}: {error.message}", hint=hint
        ) from error
    if "io.haop.guest" not in merged.get("labels", {}):
        raise HaopError(f"Compose ignores haop's override in {override.file}", hint=hint)
    return merged


def _append(override: Override) -> None:
    """Append the override to its file, after a backup of the user's text."""
    require_separable(override)
    file = Path(override.file).resolve()
    text = file.read_bytes() if file.exists() else b""
    if not override.copy and text.strip():
        raise HaopError(f"{file} was created meanwhile", hint="move it away")
    if override.copy:
        state_file.replace(Path(override.copy), text, mode=0o600)
    _replace(file, text + (b"\n" if text and not text.endswith(b"\n") else b"") + override.text.encode())


def _content(file: Path) -> bytes:
    return markers.restored(file.read_bytes()) if file.is_file() else b""


def _replace(file: Path, text: bytes) -> None:
    state_file.replace(file, text, mode=file.stat().st_mode & 0o777 if file.exists() else 0o644)
