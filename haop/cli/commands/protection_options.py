"""The options that protect, adopt and init share, and a new project's folder for backups."""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.dialogue import Terminal, ask_optional, is_on_terminal
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.core.operations.init import Protection


def _refuse_url(text: str | None) -> str | None:
    if text and re.match(r"\s*\w+://", text):
        hint = "a store gets a copy of that folder: --backup /mnt/backups/shop --offsite URL"
        raise Refused("--backup: expected a folder, not a URL", hint=hint)
    return text


BackupOption = Annotated[
    str | None,
    typer.Option(
        metavar="DIR",
        callback=_refuse_url,
        help="Folder for continuous backups, best on another disk; default: one that haop creates.",
    ),
]
NoBackupOption = Annotated[bool, typer.Option("--no-backup", help="Take no backups.")]
OffsiteOption = Annotated[
    str | None,
    typer.Option(metavar="URL", help="Store for an encrypted copy: s3://BUCKET/PREFIX or sftp://USER@HOST/FOLDER."),
]
FilesOption = Annotated[
    bool | None, typer.Option(help="Back up the application's folder and volumes, too; default: yes.")
]
ExcludeOption = Annotated[
    list[str] | None, typer.Option(metavar="NAME", help="Leave a volume or path out of that backup; repeatable.")
]


def declined(backup: str | None, offsite: str | None) -> Protection:
    """Return the protection of `--no-backup`, which `haop.toml` records. Refuses the options that contradict it."""
    from haop.core.operations.init import Protection

    if backup is not None or offsite is not None:
        other = "--offsite" if backup is None else "--backup"
        raise Refused(f"--no-backup and {other} exclude each other", hint="choose one")
    return Protection(keys={"enabled": False})


def default_folder(name: str, avoided: Sequence[Path]) -> Path | None:
    """Return the folder that a project of this name gets without `--backup`; None if haop has none."""
    from haop.backup import default_folder as defaults

    folder = defaults.preferred(name, avoided)
    return folder and defaults.unused(folder)


def choose_folder(
    backup: str | None,
    default: Path | None,
    base: Path,
    project: Path,
    *,
    may_ask: bool,
    may_have_backups: bool = False,
) -> Path:
    """Return the checked folder for backups on this machine: that of the option, of a question, or the default.

    Args:
        backup: the value of --backup.
        default: the folder that Enter and --yes choose; None: there is none.
        base: the folder from which a relative path counts.
        project: the folder of the new project.
        may_ask: whether questions are wanted.
        may_have_backups: whether the folder may be a repository already; the caller then checks whose it is.

    Raises:
        Refused: the folder of --backup cannot be used, or there is no folder.
    """
    from haop.backup import default_folder as defaults
    from haop.backup.folder import check_new

    if backup is not None:
        return check_new(base, _named(backup), project, may_have_backups=may_have_backups)
    question = f"Folder for backups, best on another disk (Enter: {default or 'cancel'})"
    while may_ask and is_on_terminal() and (text := ask_optional(question)):
        if text.lower() in {"y", "yes", "n", "no", "none"}:  # the question before it takes such answers
            Terminal().warn(f"expected a folder, not '{text}'", "type a path, such as ~/backups, or only press Enter")
            continue
        try:
            return check_new(base, _named(text), project, may_have_backups=may_have_backups)
        except Refused as error:
            Terminal().warn(error.message.removeprefix("--backup: "), error.hint)
    if not default:
        raise defaults.no_folder()
    return check_new(base, str(default), project, may_have_backups=may_have_backups)


def on_hosts(backup: str | None, name: str) -> Protection:
    """Return the protection of a new cluster over hosts. Its default folder is on the disks of the nodes."""
    from haop.backup import default_folder as defaults
    from haop.core.operations.init import Protection

    if backup is None:
        return Protection(backup=str(defaults.on_hosts(name)), is_same_disk=True)
    return Protection(backup=_named(backup))


def in_folder(repository: Path, data: Path, database_bytes: int, file_bytes: int = 0) -> Protection:
    """Return the protection with backups in that folder. On the disk of `data` their retention fits the free space.

    Raises:
        Refused: they would leave less than a fifth of that disk free.
    """
    from haop.backup import disk, space
    from haop.backup.folder import has_backups
    from haop.core.operations.init import Protection

    protection = Protection(backup=str(repository), is_same_disk=disk.is_same(repository, data))
    if not protection.is_same_disk or has_backups(repository):  # A shorter retention would prune those backups.
        return protection
    keys = space.fitting_retention(database_bytes, file_bytes, *disk.free_and_total(repository))
    if keys:
        message = f"the backups reach back only {keys['keep']}, so that a fifth of the database's disk stays free"
        Terminal().warn(message, "for more, name a folder on another disk with --backup")
    return replace(protection, keys=keys)


def introduce(subject: str, *, may_ask: bool) -> None:
    """Say what the command has found, if questions may follow."""
    if may_ask and is_on_terminal():
        Terminal().announce(f"found {subject}; nothing changes before you confirm")


def _named(text: str) -> str:
    if not text.strip():
        raise Refused("--backup: no folder is named", hint="for example: --backup /mnt/backups/shop")
    _refuse_url(text)
    return text
