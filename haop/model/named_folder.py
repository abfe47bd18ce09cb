"""Reads the key with which an adopted service names its project folder. Compose ignores the key.

Every command looks for its project this way, also in a Compose file that is broken elsewhere. So this module reads
one scalar, in any style of YAML, without a parser. `haop.application.override_text` changes the key.
"""

import re
from contextlib import suppress

KEY = "x-haop-folder"
SERVICE_FILE = "/stack/endpoint/service.yaml"  # the override of 0.2.0 and 0.3.0 extends it, and lacks that key

_QUOTED = r""""(?:\\[\s\S]|[^"\\])*"|'(?:''|[^'])*'"""
_QUOTED_OR_COMMENT = re.compile(r"""(?<![^\s{\[,:])("(?:\\.|[^"\\\n])*"|'(?:''|[^'\n])*')|(?<!\S)#.*""")
_BEFORE_VALUE = r"\s*(?:[&!|>]\S*\s+)*"  # an anchor, a tag, or the header of a block scalar


def folder_in(text: str) -> str | None:
    """Return the project folder that a Compose file's text names, relative to its Compose project, or None.

    >>> folder_in('x-haop-folder: "shop-ha"')
    'shop-ha'
    """
    if KEY not in text and SERVICE_FILE not in text:
        return None
    text = _QUOTED_OR_COMMENT.sub(r"\1", text.replace("\r\n", "\n"))
    paths = _values(text, KEY) or [path for path in _values(text, "file") if path.endswith(SERVICE_FILE)]
    return paths[0].replace("$$", "$").removesuffix(SERVICE_FILE) if paths else None


def _values(text: str, key: str) -> list[str]:
    """Return the readable scalars of a key, at any depth of a YAML text without comments."""
    values = []
    for found in re.finditer(rf"""(?m)(?:^|[{{,]) *["']?{key}["']? *:""", text):
        alias = re.match(r"\s*\*([\w-]+)", text[found.end() :])
        if before := re.search(rf"&{alias[1]}(?=\s)", text) if alias else found:
            with suppress(ValueError):
                values.append(_scalar(text[: before.end()], text[before.end() :]))
    return [value for value in values if value and "\0" not in value]


def _scalar(head: str, tail: str) -> str:
    """Return the scalar at the beginning of `tail`; `head` is the text before it, and ends with its key or anchor."""
    if quoted := re.match(rf"{_BEFORE_VALUE}({_QUOTED})", tail):
        return _unquoted(quoted[1])
    line = head.rpartition("\n")[2]
    is_flow = re.search(r"[{,]\s*[^\s{,]+ *:(?: +&\S+)?\Z", head)
    end = r"[,}]" if is_flow else rf"\n {{0,{len(line) - len(line.lstrip())}}}\S"
    plain = re.sub(_BEFORE_VALUE, "", re.split(end, tail, maxsplit=1)[0], count=1).strip()
    return "" if plain.startswith(("'", '"')) else _unfolded(plain)


def _unquoted(scalar: str) -> str:
    if scalar.startswith("'"):
        return _unfolded(scalar[1:-1]).replace("''", "'")
    text = re.sub(r"\\(x..|u.{4}|U00.{6}|.)", _unescaped, _unfolded(re.sub(r"\\\n *", "", scalar[1:-1])))
    return text.encode("utf-16", "surrogatepass").decode("utf-16")  # JSON writes some characters as two escapes


def _unescaped(escape: re.Match[str]) -> str:
    letter, digits = escape[1][0], escape[1][1:]
    return chr(int(digits, 16)) if digits else {"t": "\t", "n": "\n", "_": "\xa0"}.get(letter, letter)


def _unfolded(scalar: str) -> str:
    return re.sub(r" *\n\s*", " ", scalar)
