"""Slow tests name haop's functions in strings. Only a run of such a test would notice that a function has moved."""

import ast
import pkgutil
import re

from tests.checkout import ROOT

_FAILURE_POINT = re.compile(r"(?:before|during|after) (haop\.[\w.]+)")


def named_in(tree):
    """Yield the names in failure points and in the first arguments of `patch` and `setattr`."""
    constants = {
        ast.unparse(node.targets[0]): node.value.value
        for node in tree.body
        if isinstance(node, ast.Assign) and isinstance(node.value, ast.Constant)
    }

    def text(node):
        match node:
            case ast.Constant(str(value)):
                return value
            case ast.JoinedStr(parts):
                return "".join(map(text, parts))
            case ast.FormattedValue(ast.Name(name)) | ast.Name(name) if name in constants:
                return str(constants[name])
        return "?"

    for node in ast.walk(tree):
        if isinstance(node, ast.Constant | ast.JoinedStr) and (point := _FAILURE_POINT.fullmatch(text(node))):
            yield point[1]
        elif isinstance(node, ast.Call) and node.args and re.fullmatch(r"haop\.[\w.]+", name := text(node.args[0])):
            yield from [name] * ast.unparse(node.func).endswith(("patch", "setattr"))


def exists(name):
    try:
        pkgutil.resolve_name(name)
    except ImportError, AttributeError:
        return False
    return True


def test_every_failure_point_and_patched_name_exists():
    paths = (path for top in ("tests", "benchmarks") for path in (ROOT / top).rglob("*.py"))
    texts = (text for path in paths if "haop." in (text := path.read_text()))
    names = {
        name
        for text in texts
        if re.search(r'("|before |during |after )haop\.\w+\.', text)
        for name in named_in(ast.parse(text))
    }
    assert len(names) > 20
    assert sorted(name for name in names if not exists(name)) == []
