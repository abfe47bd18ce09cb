"""haop's dependencies: pinned by hash, consistent with pyproject.toml, and listed in the SBOM."""

import json
import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
PINNED = {
    "pyproject.toml": "requirements.txt",
    **{f"compose/{name}/requirements.in": f"compose/{name}/requirements.txt" for name in ("patroni", "web")},
}


def wanted(source: str) -> list[Requirement]:
    text = (ROOT / source).read_text()
    if source.endswith(".in"):
        return [Requirement(line) for line in text.splitlines()]
    project = tomllib.loads(text)["project"]
    extras = project["optional-dependencies"].values()
    return [Requirement(line) for lines in (project["dependencies"], *extras) for line in lines]


def pins(file: str) -> list[tuple[Requirement, str]]:
    """Each pinned requirement with its hashes."""
    text = (ROOT / file).read_text().replace("\\\n", " ")
    lines = [line.partition(" --hash=") for line in text.splitlines() if line and line.lstrip()[0] != "#"]
    return [(Requirement(requirement), hashes) for requirement, _, hashes in lines]


@pytest.mark.parametrize("source", PINNED)
def test_every_dependency_is_pinned_by_hash(source: str) -> None:
    """If this fails, run `make lock`."""
    found = pins(PINNED[source])
    assert all(re.match(r"sha256:[0-9a-f]{64}", hashes) for _, hashes in found)
    for requirement in wanted(source):
        versions = [str(pin.specifier)[2:] for pin, _ in found if pin.name == canonicalize_name(requirement.name)]
        assert versions, requirement
        assert all(requirement.specifier.contains(version) for version in versions), requirement


def test_sbom_lists_the_pinned_dependencies() -> None:
    bill = json.loads((ROOT / "sbom.cdx.json").read_text())["components"]
    named = {(canonicalize_name(part["name"]), part["version"]) for part in bill}
    here = {(pin.name, str(pin.specifier)[2:], str(pin.marker)) for pin, _ in pins("requirements.txt")}
    assert named <= {(name, version) for name, version, _ in here}
    assert {name for name, _, marker in here if "win32" not in marker} == {name for name, _ in named}
    assert all(part["licenses"] for part in bill)
