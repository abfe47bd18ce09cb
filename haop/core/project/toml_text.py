"""Edits a TOML text. What does not change keeps its comments, its layout and its line ends. Pure.

A table is named as in its header, such as `postgres.sizing`; a key is one name, without quotes. Each result is parsed,
and means exactly what was asked for. Otherwise, or if the text is not TOML, the edit raises `Refused`.
"""

import tomllib
from collections.abc import Mapping
from pathlib import PurePath
from typing import Any

from haop.core.project import toml_statements
from haop.core.project.toml_statements import Keys, Statement, is_same, parse, parse_or_none
from haop.errors import Refused

__all__ = ["parse", "with_document", "with_key", "with_node_key", "with_table", "without_table"]


def with_key(text: str, table: str, key: str, value: object) -> str:
    r"""Return the text with a key set, or removed if the value is None.

    >>> with_key("[postgres]\ncost = 1.1  # of a page\n", "postgres", "cost", 1.5)
    '[postgres]\ncost = 1.5  # of a page\n'
    """
    document = _parse_or_refuse(text)
    _set_or_remove(document, (*table.split("."), key), value)
    return with_document(text, document)


def with_node_key(text: str, node: str, key: str, value: object) -> str:
    """Return the text with a key of a node's `[[nodes]]` entry set, or removed if the value is None.

    Without such an entry, nothing changes.
    """
    document = _parse_or_refuse(text)
    for entry in document.get("nodes", ()):
        if entry.get("name") == node:
            _set_or_remove(entry, (key,), value)
    return with_document(text, document)


def with_table(text: str, table: str, values: Mapping[str, object]) -> str:
    r"""Return the text with a table added if it is missing, and these keys set or removed.

    A new key replaces its commented example.

    >>> with_table("# [pooler]\n# port = 1  # of clients\n# size = 2\n", "pooler", {"port": 7})
    '[pooler]\nport = 7  # of clients\n# size = 2\n'
    """
    document, keys = _parse_or_refuse(text), tuple(table.split("."))
    if _value_at(document, keys) is None:
        _set_or_remove(document, keys, {})
    for key, value in values.items():
        _set_or_remove(document, (*keys, key), value)
    return _Editor(text, uses_examples=True).edit_to(document)


def without_table(text: str, table: str) -> str:
    """Return the text with a table and its subtables commented out."""
    document = _parse_or_refuse(text)
    _set_or_remove(document, tuple(table.split(".")), None)
    return with_document(text, document)


def with_document(text: str, document: dict[str, Any]) -> str:
    """Return the text edited so that it parses to `document`, which has the types that `parse` returns."""
    return _Editor(text, uses_examples=False).edit_to(document)


class _Editor:
    """Edits a TOML text in steps, each of which leaves valid TOML."""

    def __init__(self, text: str, *, uses_examples: bool) -> None:
        self._original = text
        self._uses_examples = uses_examples
        self._newline = next((end for end in ("\r\n", "\n", "\r") if end in text), "\n")
        self._text = text.removeprefix("\ufeff")
        self._lacks_last_end = bool(self._text) and not text.endswith(("\r", "\n"))
        if self._lacks_last_end:
            self._text += self._newline

    def edit_to(self, document: dict[str, Any]) -> str:
        self._change((), _parse_or_refuse(self._original), document)
        text = self._text
        if self._lacks_last_end:
            text = text.removesuffix(self._newline)
        if self._original.startswith("\ufeff"):
            text = f"\ufeff{text}"
        if not is_same(parse_or_none(text), document):
            raise _cannot_edit_error(())
        return text

    def _change(self, keys: Keys, old: Any, new: Any) -> None:
        if is_same(old, new):
            return
        statements = self._statements()
        assigned = [index for index, each in enumerate(statements) if each.is_assignment and each.keys == keys]
        if new is None:
            self._remove(keys, is_table=isinstance(old, dict) or _is_array_of_tables(old))
        elif old is None:
            self._add(keys, new)
        elif assigned:
            self._text = _join_replacing(
                statements, assigned[0], toml_statements.with_value(statements[assigned[0]].text, new)
            )
        elif isinstance(old, dict) and isinstance(new, dict):
            for key in new | old:  # removals come last, so that a table of dotted keys keeps its place
                self._change((*keys, key), old.get(key), new.get(key))
        elif _is_array_of_tables(old) and _is_array_of_tables(new):
            self._change_entries(keys, old, new)
        else:
            self._remove(keys, is_table=True)
            self._add(keys, new)
        if parse_or_none(self._text) is None:
            raise _cannot_edit_error(keys)

    def _change_entries(self, keys: Keys, old: list[Any], new: list[Any]) -> None:
        """Change the array of tables at `keys` from the entries `old` to `new`.

        Entries whose names are gone leave first, so that the others keep their own comments.
        """
        kept, names = [*old], [entry.get("name") for entry in new]
        for index in reversed(range(len(old))):
            if old[index].get("name") not in names:
                self._remove((*keys, index), is_table=True)
                del kept[index]
        for index in reversed(range(len(new), len(kept))):
            self._remove((*keys, index), is_table=True)
        for index, entry in enumerate(new):
            self._change((*keys, index), _value_at(kept, (index,)), entry)

    def _remove(self, keys: Keys, *, is_table: bool) -> None:
        kept = []
        for each in self._statements():
            if not each.is_within(keys):
                kept.append(each.text)
            elif is_table or "#" in each.text:  # a comment beside a key stays
                kept += [f"# {line}" for line in toml_statements.lines(each.text)]
        self._text = "".join(kept)
        if isinstance(keys[-1], str) and _value_at(parse(self._text), keys[:-1]) is None:  # it had no header of its own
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
        """Append a table's header, or uncomment the same header if the text means the same with it there."""
        statements, header = self._statements(), toml_statements.header(keys)
        if self._text:
            self._text += self._newline
        self._text += header + self._newline
        if isinstance(keys[-1], int):  # a commented entry describes another one
            return
        for index, each in enumerate(statements):
            if each.text.startswith(f"# {header}"):
                text = _join_replacing(statements, index, each.text.removeprefix("# "))
                if is_same(parse_or_none(text), parse_or_none(self._text)):
                    self._text = text
                    return

    def _use_example(self, keys: Keys, value: object) -> bool:
        """Write the key on a line such as `# port = 1  # of clients`, if the table's first paragraph has one."""
        statements = self._statements()
        for index, each in enumerate(statements):
            if each.table != keys[:-1]:
                continue
            if not each.text.strip():
                break
            example = each.text.removeprefix("# ")
            if each.text.startswith(f"# {keys[-1]} =") and [*(parse_or_none(example) or ())] == [keys[-1]]:
                self._text = _join_replacing(statements, index, toml_statements.with_value(example, value))
                return True
        return False

    def _add_assignment(self, keys: Keys, value: object) -> None:
        """Insert an assignment below the last key of its table, or else below the table's header."""
        statements, table = self._statements(), keys[:-1]
        for index, each in reversed([*enumerate(statements)]):
            if each.keys and each.is_within(table) and len(each.table) <= len(table):
                line = toml_statements.assignment(keys[len(each.table) :], value) + self._newline
                last = _end_of_comment(statements, index)
                self._text = _join_replacing(statements, last, statements[last].text + line)
                return
        line = toml_statements.assignment(keys[-1:], value) + self._newline
        if table:
            self._text += self._newline + toml_statements.header(table) + self._newline + line
        else:
            self._text = line + self._text

    def _statements(self) -> list[Statement]:
        return [*toml_statements.split(self._text)]


def _end_of_comment(statements: list[Statement], index: int) -> int:
    """Return the index of the last indented line that continues the comment of a statement, or else `index`."""
    for each in statements[index + 1 :]:
        if each.keys or not each.text.startswith((" ", "\t")):
            break
        index += 1
    return index


def _join_replacing(statements: list[Statement], index: int, text: str) -> str:
    texts = [each.text for each in statements]
    texts[index] = text
    return "".join(texts)


def _parse_or_refuse(text: str) -> dict[str, Any]:
    try:
        return parse(text)
    except tomllib.TOMLDecodeError as error:
        raise Refused(f"haop.toml is not valid TOML: {error}", hint="correct it; then repeat the command") from error


def _value_at(value: Any, keys: Keys) -> Any:
    try:
        for key in keys:
            value = value[key]
    except LookupError, TypeError:
        return None
    return value


def _set_or_remove(table: dict[str, Any], keys: tuple[str, ...], value: object) -> None:
    if value is None and _value_at(table, keys) is None:
        return
    for key in keys[:-1]:
        table = table.setdefault(key, {})
        if not isinstance(table, dict):
            raise _cannot_edit_error(keys)
    if value is None:
        del table[keys[-1]]
    else:
        table[keys[-1]] = _to_toml_types(value)


def _to_toml_types(value: object) -> object:
    if isinstance(value, Mapping):
        return {key: _to_toml_types(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_to_toml_types(each) for each in value]
    if isinstance(value, str | PurePath):
        return str(value)
    return value


def _is_array_of_tables(value: object) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(each, dict) for each in value)


def _cannot_edit_error(keys: Keys) -> Refused:
    name = ".".join(key for key in keys if isinstance(key, str)) or "a key"
    hint = "write each key on a line of its own, below the header of its table"
    return Refused(f"haop cannot change {name} in haop.toml", hint=hint)
