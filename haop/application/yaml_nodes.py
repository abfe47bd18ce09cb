"""Parses YAML into nodes that know their position in the text. Pure.

The tree is built from PyYAML's events, because its composer forgets where an alias stands, and rejects what Compose
accepts: an anchor that is defined twice, or in an earlier document. Scalars stay text, so a service may be named `no`.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

_MERGE = "<<"
_DEEPEST = 100
MOST_VALUES = 50_000  # with each alias written out


class YamlError(Exception):
    """A text is not YAML, or cannot be edited. The message never quotes a value, which may be a secret."""


class PastLimit(YamlError):
    """The text is nested too deeply, or has too many values: aliases of aliases can stand for billions."""


@dataclass(slots=True, eq=False)
class Node:
    """A YAML value. `start` and `end` are offsets in the text, and include its anchor and tag."""

    kind: Literal["scalar", "sequence", "mapping", "alias"]
    start: int
    end: int
    value: str = ""  # of an alias: the anchor's name
    tag: str | None = None
    is_flow: bool = False  # written in brackets or braces
    children: list[Node] = field(default_factory=list)
    key: Node | None = None  # only in a mapping
    parent: Node | None = None
    target: Node | None = None  # of an alias, unless its anchor is outside the text
    size: int = 1  # the number of its values, with each alias written out

    @property
    def resolved(self) -> Node:
        """The anchored node if this node is an alias, else this node."""
        return self.target or self

    @property
    def text(self) -> str:
        """The value of a scalar, also through an alias; empty for any other node."""
        return self.resolved.value if self.resolved.kind == "scalar" else ""

    @property
    def is_complete(self) -> bool:
        """Whether all entries are known, which they are not if they come from an anchor outside the text."""
        return self.resolved.kind != "alias" and all(each.is_complete for each in self._merged())

    def entries(self) -> dict[str | int, Node]:
        """Return a sequence's items by index, or a mapping's values by key, including the merged keys."""
        merged = {key: node for each in reversed(self._merged()) for key, node in each.entries().items()}
        return merged | {node.key.text if node.key else at: node for at, node in enumerate(self.resolved.children)}

    def data(self) -> object:
        """Return the node's content without style, comments and positions, for comparisons."""
        has_anchor = self.kind == "alias" and self.target is not None  # an edit must not remove an anchor in use
        children = [each.data() for each in self.children]
        return self.key and self.key.data(), self.kind, self.tag, self.value, has_anchor, children

    def _merged(self) -> list[Node]:
        values = (each.resolved for each in self.resolved.children if each.key and each.key.text == _MERGE)
        return [each for value in values for each in (value.children if value.kind == "sequence" else [value])]


def parse(text: str) -> Node:
    """Return the documents of a text as a sequence.

    Raises:
        YamlError: the text is not YAML.
    """
    import yaml  # noqa: PLC0415 - most commands read no YAML

    # Compose accepts a tab between tokens, and PyYAML does not. A space keeps the offsets.
    spaced = re.sub(r"(?m)\S.*|^[ \t]+(?=#|\r?$)", lambda line: line[0].replace("\t", " "), text)
    framing = (yaml.StreamStartEvent, yaml.StreamEndEvent, yaml.DocumentStartEvent, yaml.DocumentEndEvent)
    anchors: dict[str, Node] = {}
    try:
        events = (event for event in yaml.parse(spaced, yaml.BaseLoader) if not isinstance(event, framing))
        documents = Node("sequence", 0, len(text))
        for event in events:
            documents.children.append(document := _node(event, events, anchors, 0))
            _count(documents, document.resolved.size)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise YamlError(f"its line {line} is not valid YAML") from None
    except yaml.YAMLError, ValueError, OverflowError:
        raise YamlError("it has a character that YAML does not allow") from None
    return documents


def _count(node: Node, values: int) -> None:
    node.size += values
    if node.size > MOST_VALUES:
        raise PastLimit(f"it has over {MOST_VALUES:,} values, with its aliases written out")


def _node(event: Any, events: Iterator[Any], anchors: dict[str, Node], depth: int) -> Node:
    """Build the node that begins with `event`, and consume the events of its content."""
    import yaml  # noqa: PLC0415 - see parse

    if depth > _DEEPEST:
        raise PastLimit(f"it is nested more than {_DEEPEST} deep")
    span = event.start_mark.index, event.end_mark.index
    if isinstance(event, yaml.AliasEvent):
        return Node("alias", *span, value=str(event.anchor), target=anchors.get(str(event.anchor)))
    if isinstance(event, yaml.ScalarEvent):
        node = Node("scalar", *span, value=event.value, tag=event.tag)
    else:
        is_mapping = isinstance(event, yaml.MappingStartEvent)
        node = Node("mapping" if is_mapping else "sequence", *span, tag=event.tag, is_flow=bool(event.flow_style))
        for inner in events:
            if isinstance(inner, yaml.CollectionEndEvent):
                break
            key = _node(inner, events, anchors, depth + 1) if is_mapping else None
            child = _node(next(events) if key else inner, events, anchors, depth + 1)
            child.key, child.parent = key, node
            node.children.append(child)
            _count(node, child.resolved.size + (key.resolved.size - 1 if key else 0))
        # The end event of a block stands after the comments that follow the block.
        node.end = inner.end_mark.index if node.is_flow else node.children[-1].end
    if event.anchor:  # only after its content, so that the tree has no cycle
        anchors[event.anchor] = node
    return node
