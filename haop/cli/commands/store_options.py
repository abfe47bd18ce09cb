"""The address and the secrets of an offsite store, from an option, the environment, files and questions."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

import typer

from haop.backup.store import host_keys, recovery_file
from haop.backup.store.access import (
    ENDPOINT,
    HOST_KEY,
    KEY,
    KEY_ID,
    PASSWORD,
    REGION,
    STORE,
    VARIABLES,
    StoreAccess,
    checked_url,
    is_sftp,
    normalised_url,
)
from haop.backup.store.remote import PRIVATE_KEY
from haop.cli.dialogue import Terminal
from haop.core.cluster import command_lock
from haop.errors import Refused
from haop.model import saved_text
from haop.model.text import plural


def access(
    text: str,
    folder: Path,
    option: str,
    *,
    may_ask: bool,
    needs_password: bool,
    of_project: Mapping[str, str] | None = None,
) -> StoreAccess:
    """Gather what opens a store: each value from the environment, else from a file, else from a question.

    Args:
        text: a store's URL, or the path of a recovery file.
        folder: where a relative path counts from, and where a recovery file for the URL is looked for.
        option: the option that has `text`, for errors.
        may_ask: whether questions are wanted; they also need a terminal.
        needs_password: whether OFFSITE_PASSWORD is required; if not, the result may have none.
        of_project: the variables of an existing project, as `project_variables` returns them.

    Raises:
        Refused: values are missing or invalid.
    """
    if "://" in text or not text.strip():
        url = checked_url(text, option)
        # The project's own values are newer than a copy of its recovery file.
        stored = {} if (of_project or {}).get(STORE) == url else recovery_file.find(folder, url)
    else:
        stored = _read_named_file(text, folder, option)
        url = checked_url(stored[STORE], f"{STORE} of {text}")
    values = _with_environment(stored or _reusable(of_project or {}, url), url)
    required = (HOST_KEY if is_sftp(url) else KEY_ID, KEY, *([PASSWORD] if needs_password else []))
    if missing := [name for name in required if name not in values]:
        if not (may_ask and sys.stdin.isatty() and sys.stderr.isatty()):
            raise _missing_error(values, missing, option)
        if not (is_sftp(url) or stored or ENDPOINT in values):
            values |= _ask_for_provider(values)
        values |= {name: _confirm_host_keys(url) if name == HOST_KEY else _ask_for(name, url) for name in missing}
    if is_sftp(url):
        values[KEY] = _private_key(values[KEY], folder) or values[KEY]
    return StoreAccess.from_variables(values, option)


def _read_named_file(text: str, folder: Path, option: str) -> dict[str, str]:
    path = folder / os.path.expanduser(text)  # noqa: PTH111 - it never raises
    hint = "name s3://BUCKET/PREFIX, sftp://USER@HOST:PORT/FOLDER or a recovery file, such as shop-recovery.env"
    if not os.path.exists(path) or path.is_dir():  # noqa: PTH110 - it never raises
        if os.path.isdir(path):  # noqa: PTH112 - it never raises
            hint += "; a folder of backups belongs to --backup"
        shown = "that" if "@" in text else text  # it may have a password
        raise Refused(f"{option}: {shown} is neither a store's URL nor a file", hint=hint)
    if STORE not in (values := recovery_file.read(path)):
        raise Refused(f"{option}: {text} is no recovery file: it has no {STORE}", hint=hint)
    return values


def _reusable(of_project: Mapping[str, str], url: str) -> Mapping[str, str]:
    """Return a project's variables that hold for a URL. The key of one bucket or server is not sent to another."""
    if urlsplit(of_project.get(STORE, url))[:2] == urlsplit(url)[:2]:
        return of_project
    return {name: value for name, value in of_project.items() if name == PASSWORD}


def _with_environment(stored: Mapping[str, str], url: str) -> dict[str, str]:
    """Return the stored variables with those of the environment, unless these belong to another store."""
    given = {name: os.environ[name] for name in VARIABLES if os.environ.get(name)}
    if normalised_url(given.pop(STORE, url)) != url:
        message = f"the environment's OFFSITE_ variables are ignored: its {STORE} is another store"
        Terminal().warn(message, f"to use them: unset {STORE}")
        given = {}
    if stored and (names := [name for name, value in given.items() if value != stored.get(name)]):
        Terminal().remark(f"from the environment, in place of the file's values: {', '.join(names)}")
    return {**stored, **given, STORE: url}


def _missing_error(values: Mapping[str, str], missing: list[str], option: str) -> Refused:
    url = values[STORE]
    hint = f"export {plural(len(missing), 'that variable', 'these variables')}"
    if HOST_KEY in missing:
        hint += f" (the host key is what this prints: {' '.join(host_keys.scan_command(url))})"
    elif not (is_sftp(url) or ENDPOINT in values):
        hint += f", and {ENDPOINT} unless the store is Amazon's"
    if PASSWORD in missing:
        hint += f"; or name the recovery file: {option} FILE"
    return Refused(f"{option}: {url} needs {', '.join(missing)}", hint=f"{hint}; without --yes, a terminal asks")


def _ask_for_provider(values: Mapping[str, str]) -> dict[str, str]:
    questions = {
        ENDPOINT: "Endpoint of the store, such as https://s3.example.com (Enter: Amazon S3)",
        REGION: "Region of the bucket (Enter: none)",
    }
    answers: dict[str, str] = {}
    for name, question in questions.items():
        while name not in {*values, *answers}:
            answer = {name: _ask(question, default="")}
            try:
                StoreAccess.from_variables({STORE: values[STORE], **answer})
            except Refused as error:
                Terminal().warn(error.message, error.hint)
            else:
                answers |= answer
    return answers


def _confirm_host_keys(url: str) -> str:
    keys, terminal = host_keys.scan(url), Terminal()
    terminal.announce(f"{urlsplit(url).hostname} has these host keys:")
    terminal.tell(map(host_keys.fingerprint, keys))
    terminal.confirm("Are these the fingerprints that the server's owner publishes?")
    return ",".join(keys)


def _ask_for(name: str, url: str) -> str:
    if name == KEY_ID:
        return _ask(f"ID of the access key ({name})").strip()
    if name == PASSWORD:
        return _ask(f"Password of the backups ({name}); not shown", is_secret=True)
    if is_sftp(url):
        return _ask(f"The user's password, or the path of a private key ({name}); not shown", is_secret=True)
    return _ask(f"Secret of the access key ({name}); not shown", is_secret=True).strip()


def _ask(question: str, *, default: str | None = None, is_secret: bool = False) -> str:
    return str(
        command_lock.ask(lambda: typer.prompt(question, default, hide_input=is_secret, show_default=False, err=True))
    )


def _private_key(text: str, folder: Path) -> str | None:
    """Return the private key in the file that `text` names; None if `text` is a password, or the key itself."""
    path = folder / os.path.expanduser(text)  # noqa: PTH111 - it never raises
    if not os.path.isfile(path):  # noqa: PTH113 - a key is too long for a path, and pathlib would raise
        return None
    try:
        content = "\n".join(saved_text.decode(path.read_bytes(), "replace").strip().splitlines())
    except OSError as error:
        raise Refused(f"the file that {KEY} names cannot be read ({error.strerror})") from None
    if not content.startswith(PRIVATE_KEY):
        raise Refused(f"the file that {KEY} names has no private key", hint="name the key's file without .pub")
    return content
