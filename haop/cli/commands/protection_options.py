"""A new project's folder for backups and its address for alerts, from an option or a question."""

import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.dialogue import Terminal
from haop.errors import BadConfiguration, Refused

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
        help="Folder for continuous backups, best on another disk; a terminal asks for it.",
    ),
]
OffsiteOption = Annotated[
    str | None,
    typer.Option(metavar="URL", help="Store for an encrypted copy: s3://BUCKET/PREFIX or sftp://USER@HOST/FOLDER."),
]
FilesOption = Annotated[
    bool | None,
    typer.Option(
        help="Back up the application's folder and volumes, too; a terminal asks, with --yes the default is no."
    ),
]
ExcludeOption = Annotated[
    list[str] | None, typer.Option(metavar="NAME", help="Leave a volume or path out of that backup; repeatable.")
]


def choose(
    backup: str | None, base: Path, project: Path, *, may_ask: bool, is_remote: bool = False, warns: bool = True
) -> Protection:
    """Check the folder; on a terminal, ask for what is missing. Changes nothing.

    The arguments are those of `choose_folder`.
    """
    chosen = choose_folder(backup, base, project, may_ask=may_ask, is_remote=is_remote, warns=warns)
    return with_address(chosen, may_ask=may_ask)


def choose_folder(
    backup: str | None,
    base: Path,
    project: Path,
    *,
    may_ask: bool,
    is_remote: bool = False,
    warns: bool = True,
    needs_backups: bool = False,
) -> Protection:
    """Check the folder for backups; on a terminal, ask for a missing one. Changes nothing.

    Args:
        backup: the value of --backup.
        base: the folder from which a relative path counts.
        project: the folder of the new project.
        may_ask: whether questions are wanted.
        is_remote: whether the folder is on one of several hosts.
        warns: whether to warn of a folder on the database's disk; a plan has a note instead.
        needs_backups: whether the caller refuses without a folder; that folder may be a repository already.

    Raises:
        Refused: the folder of --backup cannot be used.
    """
    from haop.core.operations.init import Protection

    asks = may_ask and _is_on_terminal()
    chosen = (
        Protection()
        if backup is None
        else _with_folder(backup, base, project, is_remote=is_remote, may_have_backups=needs_backups)
    )
    question = f"Folder for backups, best on another disk (Enter: {'cancel' if needs_backups else 'no backups'})"
    while asks and not chosen.backup and (text := _ask(question)):
        if text.lower() in {"y", "yes", "n", "no", "none"}:  # the question before it takes such answers
            Terminal().warn(f"expected a folder, not '{text}'", "type a path, such as ~/backups, or only press Enter")
            continue
        try:
            chosen = _with_folder(text, base, project, is_remote=is_remote, may_have_backups=needs_backups)
        except Refused as error:
            Terminal().warn(error.message.removeprefix("--backup: "), error.hint)
    if chosen.is_same_disk and warns:
        Terminal().warn(
            f"{chosen.backup} is on the disk of the database: if it fails, both are gone",
            "--offsite copies the backups elsewhere; for a project that exists, see [offsite] in haop.toml",
        )
    return chosen


def with_address(chosen: Protection, *, may_ask: bool) -> Protection:
    """Return the choice with the address for alerts, which only a terminal asks for."""
    from haop.core.operations.init import Protection

    return Protection(chosen.backup, chosen.is_same_disk, _ask_address() if may_ask and _is_on_terminal() else None)


def introduce(subject: str, *, may_ask: bool) -> None:
    """Say what the command has found, if questions may follow."""
    if may_ask and _is_on_terminal():
        Terminal().announce(f"found {subject}; nothing changes before you confirm")


def _is_on_terminal() -> bool:
    return sys.stdin.isatty() and sys.stderr.isatty()


def _with_folder(text: str, base: Path, project: Path, *, is_remote: bool, may_have_backups: bool) -> Protection:
    from haop.backup import folder
    from haop.core.operations.init import Protection

    if not text.strip():
        raise Refused("--backup: no folder is named", hint="for example: --backup /mnt/backups/shop")
    _refuse_url(text)
    if is_remote:
        return Protection(backup=text)
    path = folder.check_new(base, text, project, may_have_backups=may_have_backups)
    return Protection(backup=str(path), is_same_disk=folder.is_on_disk_of_new_cluster(path, project))


def _ask_address() -> str | None:
    from haop.monitoring import delivery

    Terminal().announce(
        "When the database or a backup fails, an alert can go to a URL, such as an https:// or mailto:// one. "
        "What you type is hidden, because it may have a password. You can add it later, under [notify] in haop.toml."
    )
    question = "Address for alerts (Enter: none)"
    while urls := _ask(question, is_secret=True).split():
        try:
            problem = next((each.problem for each in delivery.recipients(urls) if each.problem), None)
        except BadConfiguration:  # without Apprise here; `haop up` says what the notifier makes of them
            is_plausible = all("://" in url for url in urls)
            problem = None if is_plausible else "it is no address for Apprise"
        if not problem:
            return " ".join(urls)
        hint = "type a whole URL, such as http://HOST:PORT/PATH for a webhook; other services: https://appriseit.com"
        Terminal().warn(f"no alert could be sent there: {problem}", hint)
    return None


def _ask(question: str, *, is_secret: bool = False) -> str:
    return str(typer.prompt(question, default="", show_default=False, hide_input=is_secret, err=True)).strip()
