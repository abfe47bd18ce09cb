"""Edits single values of a YAML text, and keeps all other bytes. Pure.

Each edit is made twice, in the text and in the parsed tree. The new text is parsed again, and must equal that tree.
"""

import json
import re
from contextlib import suppress

from haop.application.yaml_nodes import Node, YamlError, parse

type KeyPath = tuple[str | int, ...]  # the index of a document, then keys and indexes

_GAP = r"(?:\s|#.*\n)*"
_ANCHOR_AND_TAG = re.compile(rf"(?:[&!]\S*{_GAP})*")
_COMMA = re.compile(rf"({_GAP}), *")
_NEEDS_NO_QUOTES = re.compile(r"(?!(?i:null|true|false)$)[A-Za-z][\w./:=-]*(?<!:)", re.ASCII)


class YamlText:
    """A YAML text with its parsed tree. Every method may raise `YamlError`, after which the object is unusable.

    A path leads through aliases and merge keys. An anchored value changes for its aliases, too.
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self.newline = "\r\n" if "\r\n" in text else "\n"
        self._root = parse(text)

    def find(self, path: KeyPath) -> Node | None:
        """Return the node at the path, or None if there is none."""
        node: Node | None = self._root
        for step in path:
            node = node.entries().get(step) if node else None
        return node

    def require(self, path: KeyPath) -> Node:
        """Return the node at the path, or raise `YamlError` if there is none."""
        if not (node := self.find(path)):
            raise YamlError(f"{_dotted(path)} is missing")
        return node

    def value(self, path: KeyPath) -> str:
        """Return the scalar at the path, or an empty string if there is none."""
        return node.text if (node := self.find(path)) else ""

    def children(self, path: KeyPath) -> list[KeyPath]:
        """Return the paths of the entries of a mapping or sequence."""
        return [(*path, step) for step in node.entries()] if (node := self.find(path)) else []

    def set(self, path: KeyPath, value: str) -> None:
        """Replace an existing scalar or alias by a string, in the same quotes if they can hold the string."""
        if (node := self.require(path)).text != value:
            self._replace_scalar(node, value, path)

    def rename(self, path: KeyPath, key: str) -> None:
        """Give an entry of a mapping another key."""
        if self.find((*path[:-1], key)):
            raise YamlError(f"it has both {_dotted(path)} and {key}")
        node = self.require(path)
        assert node.key
        self._replace_scalar(node.key, key, path)

    def insert(self, path: KeyPath, entry: str, *, after: str | int | None = None) -> None:
        """Add an entry to a mapping or sequence: after the given key or index if that exists, else at the beginning.

        `entry` is YAML: a scalar for a sequence, `key: value` for a mapping.
        """
        parent = self.require(path).resolved
        if parent.kind not in {"mapping", "sequence"}:
            raise _uneditable(path)
        before = next((node for key, node in parent.entries().items() if key == after and node.parent is parent), None)
        if before:
            at = self._end(before) if parent.is_flow else self._line_end(self._end(before))
            added = self._separator(parent, before) + entry
        elif parent.children:
            at, added = _start(parent.children[0]), entry + self._separator(parent, parent.children[0])
        else:
            at, added = parent.end - 1, entry
        new = parse(entry).children[0]
        if (new.kind == "mapping") != (parent.kind == "mapping"):
            raise _uneditable(path)
        new = new.children[0] if new.kind == "mapping" else new
        parent.children.insert(parent.children.index(before) + 1 if before else 0, new)
        self._accept(self.text[:at] + added + self.text[at:], path)

    def remove(self, path: KeyPath) -> None:
        """Remove an entry from its mapping or sequence. Comments before and after the entry stay."""
        node = self.require(path)
        parent = node.parent
        assert parent
        head, tail = self.text[: _start(node)], self.text[self._end(node) :]
        if not parent.is_flow:
            head, tail = head if node.key else head.rstrip().removesuffix("-"), tail.lstrip(" ")
        elif comma := _COMMA.match(tail):
            tail = comma[1] + tail[comma.end() :]
        elif len(parent.children) > 1 and (comma := _COMMA.match(head, self._end(parent.children[-2]))):
            head = head[: comma.end(1)] + head[comma.end() :]
        if head.rstrip(" ").endswith("\n") and tail.startswith(("\r\n", "\n")):
            head, tail = head.rstrip(" "), tail.partition("\n")[2]
        parent.children.remove(node)
        self._accept(head + tail, path)

    def remove_comment(self, comment: str) -> None:
        """Remove the first occurrence of these comment lines."""
        self._accept(self.text.replace(comment, "", 1), ())

    def mark_document_start(self) -> None:
        """Write `---` after the leading comments, unless the first document has that marker."""
        if not re.search(r"(?m)^---", self.text[: self.require((0,)).start]):
            self._accept(re.sub(r"(?m)^(?! *#)", f"---{self.newline}", self.text, count=1), ())

    def _replace_scalar(self, node: Node, value: str, path: KeyPath) -> None:
        end = self._end(node)
        old = _ANCHOR_AND_TAG.sub("", self.text[node.start : end], count=1)
        new = _quoted_like(old, value) if old else f" {dumps(value)}"
        node.kind, node.value = "scalar", value
        self._accept(self.text[: end - len(old)] + new + self.text[end:], path)

    def _accept(self, text: str, path: KeyPath) -> None:
        """Take over the edited text if it means the same as the edited tree."""
        with suppress(YamlError):
            if (root := parse(text)).data() == self._root.data():
                self.text, self._root = text, root
                return
        raise _uneditable(path)

    def _separator(self, parent: Node, sibling: Node) -> str:
        """Return the text that belongs between `sibling` and a new entry next to it."""
        head = self.text[: _start(sibling)]
        line = head.rpartition("\n")[2]
        if parent.is_flow:
            return ", " if line.strip() else f",{self.newline}{line}"
        if parent.kind == "mapping":
            return self.newline + " " * len(line)
        return self.newline + (line if line.strip() else head.rstrip().rpartition("\n")[2] + " ")

    def _end(self, node: Node) -> int:
        """Return the offset after a node, without the line breaks that end a block scalar."""
        return len(self.text[: node.end].rstrip())

    def _line_end(self, at: int) -> int:
        return at + len(self.text[at:].partition("\n")[0].removesuffix("\r"))


def dumps(value: object) -> str:
    """Return a value as one line of YAML: its JSON, but without surrogate pairs, which Compose rejects."""
    literal = json.dumps(value, ensure_ascii=False)
    return literal if max(literal) > "\uffff" else json.dumps(value)


def _start(node: Node) -> int:
    return (node.key or node).start


def _quoted_like(old: str, value: str) -> str:
    if old.startswith("'") and value.isprintable():
        return "'" + value.replace("'", "''") + "'"
    if not old.startswith('"') and _NEEDS_NO_QUOTES.fullmatch(value):
        return value
    return dumps(value)


def _uneditable(path: KeyPath) -> YamlError:
    return YamlError(f"{_dotted(path)} is written in a form that haop cannot edit")


def _dotted(path: KeyPath) -> str:
    return ".".join(map(str, path[1:])) or "the document"
