"""Edits a TOML text. What does not change keeps its comments, its layout and its line ends. Pure.

A table is named as in its header, such as `postgres.sizing`; a key is one name, without quotes. Each result is parsed,
and means exactly what was asked for. Otherwise, or if the text is not TOML, the edit raises `Refused`.
"""

import tomllib
from collections.abc import Mapping
from pathlib import PurePath
from typing import Any

from haop.errors import Refused
from haop.project import toml_statements as statements
from haop.project.toml_statements import Keys, Statement, is_same, meaning, parse

__all__ = ["parse", "with_document", "with_key", "with_node_key", "with_table", "without_table"]


def with_key(text: str, table: str, key: str, value: object) -> str:
    r"""Set a key, or remove it if the value is None.

    >>> with_key("[postgres]\ncost = 1.1  # of a page\n", "postgres", "cost", 1.5)
    '[postgres]\ncost = 1.5  # of a page\n'
    """
    document = _document(text)
    _put(document, (*table.split("."), key), value)
    return with_document(text, document)


def with_node_key(text: str, node: str, key: str, value: object) -> str:
    """As `with_key`, in the entry of `[[nodes]]` with that name. Without such an entry, nothing changes."""
    document = _document(text)
    for entry in document.get("nodes", ()):
        if entry.get("name") == node:
            _put(entry, (key,), value)
    return with_document(text, document)


def with_table(text: str, table: str, values: Mapping[str, object]) -> str:
    r"""Add a table if it is missing, and set or remove these keys. A new key takes the line that explains it.

    >>> with_table("# [pooler]\n# port = 1  # of clients\n# size = 2\n", "pooler", {"port": 7})
    '[pooler]\nport = 7  # of clients\n# size = 2\n'
    """
    document, keys = _document(text), tuple(table.split("."))
    if _get(document, keys) is None:
        _put(document, keys, {})
    for key, value in values.items():
        _put(document, (*keys, key), value)
    return _Editor(text, uses_examples=True).run(document)


def without_table(text: str, table: str) -> str:
    """Turn a table, and the tables in it, into comments."""
    document = _document(text)
    _put(document, tuple(table.split(".")), None)
    return with_document(text, document)


def with_document(text: str, document: dict[str, Any]) -> str:
    """Change what differs from this document, which has the types that `parse` returns."""
    return _Editor(text, uses_examples=False).run(document)


class _Editor:
    """Changes a text in steps; it is valid after each."""

    def __init__(self, text: str, *, uses_examples: bool) -> None:
        self._original = text
        self._uses_examples = uses_examples
        self._newline = next((end for end in ("\r\n", "\n", "\r") if end in text), "\n")
        self._text = text.removeprefix("\ufeff")
        self._lacks_last_end = bool(self._text) and not text.endswith(("\r", "\n"))
        if self._lacks_last_end:
            self._text += self._newline

    def run(self, document: dict[str, Any]) -> str:
        self._change((), _document(self._original), document)
        text = self._text
        if self._lacks_last_end:
            text = text.removesuffix(self._newline)
        if self._original.startswith("\ufeff"):
            text = f"\ufeff{text}"
        if not is_same(meaning(text), document):
            raise _refusal(())
        return text

    def _change(self, keys: Keys, old: Any, new: Any) -> None:
        if is_same(old, new):
            return
        found = self._statements()
        assigned = [index for index, each in enumerate(found) if each.is_assignment and each.keys == keys]
        if new is None:
            self._remove(keys, is_table=isinstance(old, dict) or _is_array_of_tables(old))
        elif old is None:
            self._add(keys, new)
        elif assigned:
            self._text = _replaced(found, assigned[0], statements.with_value(found[assigned[0]].text, new))
        elif isinstance(old, dict) and isinstance(new, dict):
            for key in new | old:  # removals come last, so that a table of dotted keys keeps its place
                self._change((*keys, key), old.get(key), new.get(key))
        elif _is_array_of_tables(old) and _is_array_of_tables(new):
            self._change_entries(keys, old, new)
        else:
            self._remove(keys, is_table=True)
            self._add(keys, new)
        if meaning(self._text) is None:
            raise _refusal(keys)

    def _change_entries(self, keys: Keys, old: list[Any], new: list[Any]) -> None:
        """Entries whose names are gone leave first, so that the others keep their own comments."""
        kept, names = [*old], [entry.get("name") for entry in new]
        for index in reversed(range(len(old))):
            if old[index].get("name") not in names:
                self._remove((*keys, index), is_table=True)
                del kept[index]
        for index in reversed(range(len(new), len(kept))):
            self._remove((*keys, index), is_table=True)
        for index, entry in enumerate(new):
            self._change((*keys, index), _get(kept, (index,)), entry)

    def _remove(self, keys: Keys, *, is_table: bool) -> None:
        kept = []
        for each in self._statements():
            if not each.is_within(keys):
                kept.append(each.text)
            elif is_table or "#" in each.text:  # a comment beside a key stays
                kept += [f"# {line}" for line in statements.lines(each.text)]
        self._text = "".join(kept)
        if isinstance(keys[-1], str) and _get(parse(self._text), keys[:-1]) is None:  # it had no header of its own
            self._add_header(keys[:-1])

    def _add(self, keys: Keys, value: Any) -> None:
        if any(isinstance(key, int) for key in keys[:-1]):  # a header at the end would belong to the last entry
            self._add_assignment(keys, value)
        elif isinstance(value, dict):
            has_only_tables = _is_array_of_tables([*value.values()])
            if isinstance(keys[-1], int) or not has_only_tables:
                self._add_header(keys)
            for key, each in value.items():
                self._add((*keys, key), each)
        elif _is_array_of_tables(value):
            self._change_entries(keys, [], value)
        elif not (self._uses_examples and self._use_example(keys, value)):
            self._add_assignment(keys, value)

    def _add_header(self, keys: Keys) -> None:
        """At the end; or in place of the same header in a comment, if the text means the same with it there."""
        found, header = self._statements(), statements.header(keys)
        if self._text:
            self._text += self._newline
        self._text += header + self._newline
        if isinstance(keys[-1], int):  # a commented entry describes another one
            return
        for index, each in enumerate(found):
            if each.text.startswith(f"# {header}"):
                text = _replaced(found, index, each.text.removeprefix("# "))
                if is_same(meaning(text), meaning(self._text)):
                    self._text = text
                    return

    def _use_example(self, keys: Keys, value: object) -> bool:
        """Write the key on a line such as `# port = 1  # of clients`, if the table's first paragraph has one."""
        found = self._statements()
        for index, each in enumerate(found):
            if each.table != keys[:-1]:
                continue
            if not each.text.strip():
                break
            example = each.text.removeprefix("# ")
            if each.text.startswith(f"# {keys[-1]} =") and [*(meaning(example) or ())] == [keys[-1]]:
                self._text = _replaced(found, index, statements.with_value(example, value))
                return True
        return False

    def _add_assignment(self, keys: Keys, value: object) -> None:
        """Below the last key of its table, or else below the header."""
        found, table = self._statements(), keys[:-1]
        for index, each in reversed([*enumerate(found)]):
            if each.keys and each.is_within(table) and len(each.table) <= len(table):
                line = statements.assignment(keys[len(each.table) :], value) + self._newline
                last = _end_of_comment(found, index)
                self._text = _replaced(found, last, found[last].text + line)
                return
        line = statements.assignment(keys[-1:], value) + self._newline
        if table:
            self._text += self._newline + statements.header(table) + self._newline + line
        else:
            self._text = line + self._text

    def _statements(self) -> list[Statement]:
        return [*statements.split(self._text)]


def _end_of_comment(found: list[Statement], index: int) -> int:
    """The comment beside a statement may go on in indented lines."""
    for each in found[index + 1 :]:
        if each.keys or not each.text.startswith((" ", "\t")):
            break
        index += 1
    return index


def _replaced(found: list[Statement], index: int, text: str) -> str:
    texts = [each.text for each in found]
    texts[index] = text
    return "".join(texts)


def _document(text: str) -> dict[str, Any]:
    try:
        return parse(text)
    except tomllib.TOMLDecodeError as error:
        raise Refused(f"haop.toml is not valid TOML: {error}", hint="correct it; then repeat the command") from error


def _get(value: Any, keys: Keys) -> Any:
    try:
        for key in keys:
            value = value[key]
    except (LookupError, TypeError):
        return None
    return value


def _put(table: dict[str, Any], keys: tuple[str, ...], value: object) -> None:
    if value is None and _get(table, keys) is None:
        return
    for key in keys[:-1]:
        table = table.setdefault(key, {})
        if not isinstance(table, dict):
            raise _refusal(keys)
    if value is None:
        del table[keys[-1]]
    else:
        table[keys[-1]] = _plain(value)


def _plain(value: object) -> object:
    if isinstance(value, Mapping):
        return {key: _plain(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(each) for each in value]
    if isinstance(value, str | PurePath):
        return str(value)
    return value


def _is_array_of_tables(value: object) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(each, dict) for each in value)


def _refusal(keys: Keys) -> Refused:
    name = ".".join(key for key in keys if isinstance(key, str)) or "a key"
    hint = "write each key on a line of its own, below the header of its table"
    return Refused(f"haop cannot change {name} in haop.toml", hint=hint)
