"""The recovery file: the one file that a user keeps elsewhere, with the address and the secrets of the store."""

import codecs
import re
from pathlib import Path

from haop.backup.store.access import STORE, VARIABLES, normalised_url
from haop.errors import Refused
from haop.project import env_file

_MOST_BYTES = 2**20


def read(path: Path) -> dict[str, str]:
    """Return the variables of a recovery file that have a value. Refuses a file that cannot be read."""
    try:
        with path.open("rb") as file:
            content = file.read(_MOST_BYTES)
    except OSError as error:
        raise Refused(f"{path}: cannot be read ({error.strerror})") from error
    is_wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return _parse(content.decode("utf-16" if is_wide else "utf-8-sig"))
    except UnicodeError:
        raise Refused(f"{path} is not text in UTF-8", hint="save the recovery file as plain text in UTF-8") from None


def find(folder: Path, url: str) -> dict[str, str]:
    """Return the variables of the folder's recovery file for this store; none if it has no such file.

    Raises:
        Refused: several files for the store differ, or a file cannot be read.
    """
    files = {path.name: read(path) for path in sorted(folder.glob("*recovery*.env")) if path.is_file()}
    found = {name: values for name, values in files.items() if normalised_url(values.get(STORE, "")) == url}
    first = next(iter(found.values()), {})
    if any(values != first for values in found.values()):
        raise Refused(f"{' and '.join(found)} differ for {url}", hint="name the right file in place of the URL")
    return first


def _parse(text: str) -> dict[str, str]:
    values: dict[str, str] = {}
    for name, raw in env_file.raw_values(text).items():
        # Within double quotes a shell needs a backslash before $ and `, which dotenv would keep.
        plain = re.sub(r"(\\\\)|\\([$`])", r"\1\2", raw) if raw.startswith('"') else raw
        values |= env_file.values(f"{name}={plain}")
    return {name: values[name] for name in VARIABLES if values.get(name)}
