"""Finds the texts in haop's source that become hints, by following variables and calls back from each `hint`."""

import ast
import re
from collections import defaultdict
from typing import get_args

from haop.model.hint import Command

_COMMAND = re.compile(rf"\bhaop ({'|'.join(get_args(Command.__value__))})\b")
_HINT_NAME = re.compile(r"(^|[._])(hint|remedy|way_out|repair)$", re.IGNORECASE)


def named_commands(text):
    """The commands in the literal parts of a string."""
    literals = (each.value for each in ast.walk(text) if isinstance(each, ast.Constant))
    return {command for each in literals if isinstance(each, str) for command in _COMMAND.findall(each)}


def is_declaration(node):
    return isinstance(node, ast.Call) and _name(node.func) in {"Hint", "only_up"}


class Sources:
    """The modules, as {path: source}. Names are resolved in their function, else their module, else by uniqueness."""

    def __init__(self, modules):
        self.nodes = []
        self._values = defaultdict(list)  # by scope and name: what is assigned or returned
        self._parameters = defaultdict(list)
        self._modules = defaultdict(set)  # that define a name
        for path, source in modules.items():
            tree = ast.parse(source)
            tree.path = path
            self._index(tree, (tree,))

    def undeclared(self):
        """The strings that become a hint and name a command, or include such a hint, but are no `Hint`."""
        pending = [value for node in self.nodes for value in self._hints_in(node)]
        found = set()
        while pending:
            for text in self._origins(pending.pop(), set()):
                is_string = isinstance(text, ast.Constant | ast.JoinedStr)
                if is_string and text not in found and (named_commands(text) or self.included(text)):
                    found.add(text)
                    pending += self.included(text)
        return found

    def included(self, text, outer=()):
        """The values in an f-string that may name a command."""
        if not isinstance(text, ast.JoinedStr) or text in outer:
            return []
        values = (part.value for part in text.values if isinstance(part, ast.FormattedValue))
        return [each for each in values if self._may_name_command(each, (*outer, text))]

    def _may_name_command(self, value, outer):
        return any(
            is_declaration(each) or _HINT_NAME.search(_name(each)) or named_commands(each) or self.included(each, outer)
            for each in self._origins(value, set())
        )

    def _index(self, node, scopes):
        node.scopes = scopes
        self.nodes.append(node)
        for target, value in _assignments(node):
            if isinstance(target, ast.Name):
                self._values[scopes[0], target.id].append(value)
                if len(scopes) == 1:
                    self._modules[target.id].add(scopes[0])
        if isinstance(node, ast.Return) and node.value:
            self._values[scopes[-1], scopes[0].name].append(node.value)
        elif isinstance(node, ast.ClassDef):
            self._modules[node.name].add(scopes[-1])
            fields = [each.target.id for each in node.body if isinstance(each, ast.AnnAssign)]
            self._parameters[scopes[-1], node.name] = fields
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            self._modules[node.name].add(scopes[-1])
            self._parameters[scopes[-1], node.name] = [each.arg for each in node.args.args if each.arg != "self"]
            scopes = (node, *scopes)
        elif isinstance(node, ast.arg):
            self._values[scopes[0], node.arg].append(node)
        for child in ast.iter_child_nodes(node):
            self._index(child, scopes)

    def _look_up(self, table, node):
        name = _name(node)
        scopes = [*node.scopes] if isinstance(node, ast.Name) else [node.scopes[-1]]
        if len(self._modules[name]) == 1:
            scopes += self._modules[name]
        return next((table[scope, name] for scope in scopes if (scope, name) in table), [])

    def _hints_in(self, node):
        yield from (value for target, value in _assignments(node) if _HINT_NAME.search(_name(target)))
        if (isinstance(node, ast.keyword) and node.arg == "hint") or (
            isinstance(node, ast.Return) and node.value and _HINT_NAME.search(node.scopes[0].name)
        ):
            yield node.value
        elif is_declaration(node):
            yield from (each for text in node.args[:1] for each in self.included(text))
        elif isinstance(node, ast.Call):
            arguments = zip(self._look_up(self._parameters, node.func), node.args, strict=False)
            yield from (value for name, value in arguments if _HINT_NAME.search(name))

    def _origins(self, node, seen):
        if node in seen:
            return
        seen.add(node)
        match node:
            case ast.IfExp():
                parts = [node.body, node.orelse]
            case ast.BoolOp():
                parts = node.values
            case ast.BinOp():
                parts = [node.left, node.right]
            case ast.Call() if not is_declaration(node):
                parts = [node.func]
            case ast.Name() | ast.Attribute():
                parts = self._look_up(self._values, node)
            case _:
                parts = []
        if not parts:
            yield node
        for part in parts:
            yield from self._origins(part, seen)


def _assignments(node):
    if isinstance(node, ast.Assign):
        yield from _pairs(node.targets[0], node.value)
    elif isinstance(node, ast.AugAssign | ast.AnnAssign | ast.NamedExpr) and node.value:
        yield node.target, node.value


def _pairs(target, value):
    if not isinstance(target, ast.Tuple):
        yield target, value
    elif isinstance(value, ast.Tuple):
        yield from zip(target.elts, value.elts, strict=False)
    elif isinstance(value, ast.IfExp):
        yield from (*_pairs(target, value.body), *_pairs(target, value.orelse))


def _name(node):
    return getattr(node, "id", None) or getattr(node, "attr", None) or getattr(node, "arg", "")
