"""No public name is removed: commands, flags, exit codes, keys, finding codes, events, metrics, the Django kit."""

import json
import re

import pytest

from haop import __version__
from tests.manual import documented_findings
from tests.releases import golden
from tests.releases.versions import CHECKOUT, CURRENT, LAST, RELEASES, released


@pytest.mark.quick
def test_every_golden_name_exists_and_every_name_is_golden(folder):
    found = CURRENT.script("names.py", cwd=folder)
    gone = [f"{kind}: {name}" for kind in golden.KINDS for name in sorted(golden.read(kind) - {*found[kind]})]
    assert golden.read("removed") <= {*gone}
    gone = [line for line in gone if line not in golden.read("removed")]
    assert not gone, "Users rely on these; bring them back. If one has only moved, teach names.py to find it."
    new = [f"{kind}: {name}" for kind in found for name in sorted({*found[kind]} - golden.read(kind))]
    assert not new, "To make these public for ever: python -m tests.releases.golden"


@pytest.mark.quick
def test_the_changelog_has_every_removed_name():
    changelog = (CHECKOUT / "CHANGELOG.md").read_text()
    names = [line.partition(": ")[2] for line in golden.read("removed")]
    words = [re.sub(r"^haop [a-z ]+ (-\S+).*", r"\1", name) for name in names]  # A table lists a command's options.
    assert not [word for word in words if word not in changelog]


@pytest.mark.ci
def test_the_golden_files_have_every_name_of_the_last_release(folder):
    """Deleting a line of a golden file is no way around the other test. A release has the names of all before it."""
    with released(LAST) as release:
        found = release.script("names.py", cwd=folder)
        assert release.run(folder, "--version").out == f"haop {RELEASES[LAST]}\n" != f"haop {__version__}\n"
    assert all(found[kind] for kind in golden.KINDS)
    assert not [f"{kind}: {name}" for kind in found for name in sorted({*found[kind]} - golden.read(kind))]


@pytest.mark.quick
def test_every_documented_finding_is_golden():
    """A code that names.py does not see would not be protected."""
    documented = documented_findings()
    assert len(documented) > 100
    checks = {line.partition(" = ")[2] for line in golden.read("json-local") if line.startswith("check: ")}
    assert not {*documented} - golden.read("findings") - checks


@pytest.mark.quick
def test_the_bill_of_materials_names_this_version():
    assert json.loads((CHECKOUT / "sbom.cdx.json").read_text())["metadata"]["component"]["version"] == __version__


def test_each_release_rebuilds_the_image_with_rsync():
    dockerfile = (CHECKOUT / "compose/monitoring/Dockerfile").read_text()
    assert f"ENV BUILT_FOR_HAOP={__version__.partition('.dev')[0]}\n" in dockerfile.partition("apt-get")[0]
