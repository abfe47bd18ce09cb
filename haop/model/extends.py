"""The key `extends.file` with which an adopted service names the folder of its cluster."""

import json
import re

_SERVICE_FILE = "/stack/endpoint/service.yaml"
_END = re.escape(_SERVICE_FILE)
# A formatter may have changed the quotes, or given the key a line of its own.
_FILE = re.compile(rf"""(?m)^[^#\n]*?\bfile:\s+(".*?{_END}"|'.*?{_END}'|[^\s"'#].*?{_END})""")


def folder_in(text: str) -> str | None:
    """The folder that the text of a Compose file names, relative to its project; None if it names none.

    >>> folder_in('extends: { file: "haop/stack/endpoint/service.yaml", service: endpoint }')
    'haop'
    """
    found = _FILE.search(text)
    if not found:
        return None
    try:
        path = _unquoted(found[1])
    except ValueError:
        return None
    return path.replace("$$", "$").removesuffix(_SERVICE_FILE)


def with_folder(text: str, folder: str) -> str:
    """The text, naming that folder."""
    found = _FILE.search(text)
    if not found:
        return text
    value = json.dumps(folder + _SERVICE_FILE).replace("$", "$$")  # Compose interpolates variables
    return text[: found.start(1)] + value + text[found.end(1) :]


def _unquoted(scalar: str) -> str:
    if scalar.startswith('"'):
        return str(json.loads(scalar))
    if scalar.startswith("'"):
        return scalar[1:-1].replace("''", "'")
    return scalar
