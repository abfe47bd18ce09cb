"""Every package that haop imports is declared, and has a place in the import contracts."""

import ast
import re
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


def test_the_wheel_of_the_django_kit_holds_all_that_it_imports_of_haop() -> None:
    (parts,) = re.findall(r"(?m)^PARTS = (\([^)]*\))", (ROOT / "haop-django" / "hatch_build.py").read_text())
    paths = [ROOT / "haop" / part for part in ast.literal_eval(parts)]
    texts = [file.read_text() for path in paths for file in (path.rglob("*.py") if path.is_dir() else [path])]
    imported = {name for text in texts for name in re.findall(r"(?m)^\s*(?:from|import) haop\.(\w+)", text)}
    assert imported == {Path(part.partition("/")[0]).stem for part in ast.literal_eval(parts)} - {"__init__", "py"}
