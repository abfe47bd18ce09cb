"""No public name is removed: commands, flags, exit codes, keys, finding codes, events, metrics, the Django kit."""

import json

import pytest

from haop import __version__
from haop.model.config.sections import FORMER_EVENTS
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
    assert not [line for line in golden.read("removed") if line.partition(": ")[2] not in changelog]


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


@pytest.mark.quick
def test_former_event_names_setting_renames_events(folder, haop):
    (folder / "haop.toml").write_text("""
        cluster = {name = "shop", postgres = 17}
        database = {name = "shop", owner = "shop"}
        nodes = [{name = "db1", port = 5432}, {name = "db2", port = 5433}]
    """)
    recorded = [("guard repair", "done"), ("guard sync", "done"), ("guard sync", "failed"), ("container", "exited")]
    (folder / ".haop").mkdir()
    (folder / ".haop/events.jsonl").write_text(
        "".join(
            json.dumps({"at": "2026-01-31T12:00:00+00:00", "actor": "ops", "action": action, "outcome": outcome}) + "\n"
            for action, outcome in recorded
        )
    )

    def shown():
        return [
            (event["action"], event["outcome"]) for event in map(json.loads, haop("events", "--json").out.splitlines())
        ]

    assert shown() == recorded
    with (folder / "haop.toml").open("a") as config:
        config.write("[compatibility]\nformer_event_names = true\n")
    assert shown() == [
        ("guard bring back", "done"),
        ("guard sync", "done"),
        ("guard confirm", "failed"),
        ("end", "failed"),
    ]
    assert {action for action, _ in FORMER_EVENTS} <= golden.read("events")


def test_each_release_rebuilds_the_image_with_rsync():
    dockerfile = (CHECKOUT / "compose/monitoring/Dockerfile").read_text()
    assert f"ENV BUILT_FOR_HAOP={__version__.partition('.dev')[0]}\n" in dockerfile.partition("apt-get")[0]
