"""Every package that haop imports is declared, and has a place in the import contracts."""

import ast
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


def imported_packages() -> set[str]:
    """Without those of haop/agent, whose images install them."""
    names = set()
    for path in (ROOT / "haop").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())) if path.parent.name != "agent" else ():
            if isinstance(node, ast.Import):
                names |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and not node.level:
                names.add(node.module)
    return {name.partition(".")[0] for name in names} - sys.stdlib_module_names - {"haop"}


def test_every_imported_package_is_declared_and_has_an_import_contract() -> None:
    project, imported, distributions = PYPROJECT["project"], imported_packages(), packages_distributions()
    lists = (project["dependencies"], *project["optional-dependencies"].values())
    declared = {canonicalize_name(Requirement(line).name) for lines in lists for line in lines}
    assert {name for name in imported if not declared & {*map(canonicalize_name, distributions[name])}} == set()
    contracts = PYPROJECT["tool"]["importlinter"]["contracts"]
    homes = next(contract for contract in contracts if contract["name"] == "Each library has its home")
    assert imported == {*homes["forbidden_modules"]} - {"subprocess"}
