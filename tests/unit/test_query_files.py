"""`query` finds a file by a name in the source, so only a run of that line would notice that the file has moved."""

import ast
from pathlib import PurePosixPath

from haop.system.files import PACKAGE


def test_every_name_of_a_query_has_its_file():
    files = {f"{path.parents[1].relative_to(PACKAGE)}/{path.stem}" for path in PACKAGE.rglob("sql/*.sql")}
    endings = {PurePosixPath(name).parts[-2:] for name in files}
    nodes = [node for path in PACKAGE.rglob("*.py") for node in ast.walk(ast.parse(path.read_text()))]
    texts = {node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)}
    calls = (node for node in nodes if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "query")
    names = {call.args[0].value for call in calls if isinstance(call.args[0], ast.Constant)}
    names |= {text for text in texts if PurePosixPath(text).parts[-2:] in endings}  # also those in a variable
    assert len(names) > 100
    assert {name if "/" in name else f"clients/postgres/{name}" for name in names} - files == set()
