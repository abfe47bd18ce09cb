"""The key with which an adopted service names the folder of its cluster. Compose ignores it."""

import json
import re

KEY = "x-haop-folder"
# A formatter may have changed the quotes.
_FOLDER = re.compile(rf"""(?m)^ *{KEY}: +("(?:\\.|[^"\\])*"|'(?:''|[^'])*'|[^\s"'#].*?(?= +#| *\r?$))""")
_SERVICE_FILE = "/stack/endpoint/service.yaml"  # the lines of 0.2.0 and 0.3.0 extend it, and lack that key
_END = re.escape(_SERVICE_FILE)
_FILE = re.compile(rf"""(?m)^[^#\n]*?\bfile:\s+(".*?{_END}"|'.*?{_END}'|[^\s"'#].*?{_END})""")


def folder_in(text: str) -> str | None:
    """The folder that the text of a Compose file names, relative to its project; None if it names none.

    >>> folder_in('x-haop-folder: "shop-ha"')
    'shop-ha'
    """
    found = _FOLDER.search(text) or _FILE.search(text)
    if not found:
        return None
    try:
        path = _unquoted(found[1])
    except ValueError:
        return None
    return path.replace("$$", "$").removesuffix(_SERVICE_FILE)


def with_folder(text: str, folder: str) -> str:
    """The text, naming that folder."""
    for pattern, path in ((_FOLDER, folder), (_FILE, folder + _SERVICE_FILE)):
        if found := pattern.search(text):
            value = json.dumps(path).replace("$", "$$")  # Compose interpolates variables
            return text[: found.start(1)] + value + text[found.end(1) :]
    return text


def _unquoted(scalar: str) -> str:
    if scalar.startswith('"'):
        return str(json.loads(scalar))
    if scalar.startswith("'"):
        return scalar[1:-1].replace("''", "'")
    return scalar
