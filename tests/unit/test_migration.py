"""What earlier releases have stored is read in today's form, and rewritten by a changing command. No server runs."""

import errno
import json
import tomllib
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.application.adoption_record import AdoptionRecord
from haop.backup.files.records import STATUS
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration
from haop.core.operations.init import InitOptions, specification, write_project
from haop.core.operations.other_machine import parse_spec
from haop.core.project import CONFIG, applied, load, rendering
from haop.core.state.records.runtimes import DEPLOYED_HOSTS
from haop.errors import BadConfiguration
from haop.migration import files
from haop.migration.feature import FEATURE
from haop.migration.records import FORMAT
from haop.system import state_file
from haop.system.progress import NO_PROGRESS
from tests import snapshots

FORMER_KEYS = """
[backup]  # On the second disk.
repository = "/srv/backups"
adaptive = true
keep = "14d"

[compatibility]  # For the nightly report.
psql_superuser = true
"""
ADOPTION_OF_0_3_0 = {
    "container": "shop-db-1",
    "id": "0123",
    "taken": {"volume": "shop_data", "mount": "/var/lib/postgresql/data", "before": ".", "after": "pgdata"},
    "accounts": [],
    "undo": ["docker update --restart=always shop-db-1", "docker start shop-db-1"],
}


def started(folder, more="", runtime="local"):
    """Return the folder of a project that has run with these further lines in its `haop.toml`."""
    engine = "patroni" if runtime == "hosts" else "streaming"
    options = InitOptions(name="shop", runtime=runtime, engine=engine, postgres=17, first_port=5440)
    spec = specification(folder, options, "hosts" if runtime == "hosts" else "compose")  # It needs no programs.
    texts = rendering.project_files(replace(spec, runtime=runtime, sidecars={}))
    project = write_project(folder / "shop", texts)
    (project.root / CONFIG).write_text(texts[CONFIG] + more)
    project = load(project.root)
    project.record("up", "done", at=datetime.now(UTC))
    if runtime == "local":
        applied.stage(project, dict)
        applied.publish_configuration(project)
        (project.records / "guard").mkdir(exist_ok=True)
        (project.records / "guard" / "lock").touch()
    return project.root


def migrate(root):
    files.migrate(Cluster.of(load(root)))


def originals(root):
    return [path.read_text() for path in sorted(root.glob(".haop/originals/*"))]


def test_former_keys_are_read_without_a_write_or_a_finding(folder):
    root = started(folder, FORMER_KEYS)
    before = snapshots.take(folder)
    project = load(root)
    assert (project.is_applied, project.spec.sidecars["backup"].keep_seconds) == (True, 14 * 86400)
    assert [*desired_configuration.findings(project)] == []
    assert snapshots.changed(before, snapshots.take(folder)) == []


def test_former_keys_are_dropped_with_one_message_and_all_else_stays(folder, caplog):
    config = (root := started(folder, FORMER_KEYS)) / CONFIG
    config.write_text(original := config.read_text().replace('"14d"', '"15d"'))
    migrate(root)
    migrate(root)
    expected = (
        original.replace("adaptive = true\n", "").replace("\n[compat", "\n# [compat").replace("\npsql", "\n# psql")
    )
    assert (config.read_text(), originals(root), FORMAT.read(load(root))) == (expected, [original], 12)
    (message,) = caplog.messages
    assert "[compatibility] was dropped" in message
    assert "backup.adaptive was dropped" in message
    assert desired_configuration.read(load(root)).changes == {"backup.keep": '"14d" becomes "15d"'}


def test_file_that_a_checkout_brings_back_is_migrated_again(folder):
    config = (root := started(folder, FORMER_KEYS)) / CONFIG
    first = config.read_text()
    migrate(root)
    config.write_text(second := f"{first}# Another branch.\n")
    migrate(root)
    assert "compatibility" not in tomllib.loads(config.read_text())
    assert sorted(originals(root)) == [first, second]


def test_restore_applies_todays_keys_from_an_applied_or_fetched_file(folder):
    cluster = FEATURE.adapt_configuration(Cluster.of(load(started(folder, FORMER_KEYS))), NO_PROGRESS)
    for text in (cluster.project.config, (cluster.project.root / CONFIG).read_text()):
        document = tomllib.loads(text)
        assert ("compatibility" in document, [*document["backup"]]) == (False, ["repository", "keep"])


def test_full_disk_is_a_warning_and_leaves_no_number(folder, monkeypatch, caplog):
    def refuse(*_arguments, **_options):
        raise OSError(errno.ENOSPC, "No space left on device")

    root = started(folder, FORMER_KEYS)
    before = snapshots.take(root)
    monkeypatch.setattr(state_file, "replace", refuse)
    monkeypatch.setattr(state_file, "make_folder", refuse)
    monkeypatch.setattr("haop.system.tolerance._REPORTED_AT", {})
    migrate(root)
    assert ["No space left" in message for message in caplog.messages] == [True, True]
    assert snapshots.changed(before, snapshots.take(root)) == []


@pytest.mark.parametrize("endpoint", ["", "[endpoint]\nenabled = false\nport = 6000\n"])
def test_proxy_becomes_an_endpoint_without_a_port_for_standbys(folder, endpoint):
    config = (root := started(folder, runtime="hosts")) / CONFIG
    text = without_endpoint(config.read_text()).replace("\n[patroni]", "\n[patroni]\nproxy = 5000\n#") + endpoint
    config.write_text(text)
    assert load(root).spec.endpoint.ports == parse_spec(text).endpoint.ports == (5000,)
    migrate(root)
    document = tomllib.loads(config.read_text())
    assert (document["endpoint"], "proxy" in document["patroni"]) == ({"port": 5000, "replica_port": 0}, False)
    assert load(root).spec == parse_spec(text)


@pytest.mark.parametrize("value", ["80", "true", '"5000"'])
def test_proxy_that_no_release_has_accepted_is_refused(folder, value):
    config = (root := started(folder, runtime="hosts")) / CONFIG
    config.write_text(without_endpoint(config.read_text()).replace("\n[patroni]", f"\n[patroni]\nproxy = {value}\n#"))
    with pytest.raises(BadConfiguration, match=r"patroni\.proxy"):
        load(root)


def without_endpoint(text):
    return "\n\n".join(part for part in text.split("\n\n") if not part.startswith("[endpoint]")) + "\n"


def test_records_gain_todays_keys_and_keep_those_of_a_running_guard(folder):
    project = load(root := started(folder))
    project.record("upgrade", "done", at=datetime.now(UTC), detail="from PostgreSQL 15 to 17")
    stored = {
        "adopt.json": ADOPTION_OF_0_3_0,
        "file-backup-status.json": {"filled": ["uploads"]},
        "upgrade-minor.json": [["shop", 100]],
    }
    for name, document in stored.items():
        (project.records / name).write_text(json.dumps(document))
    assert AdoptionRecord.read(root).restart == AdoptionRecord.parse(json.dumps(ADOPTION_OF_0_3_0)).restart == "always"
    assert [contents.name for contents in STATUS.read(project).contents] == ["uploads"]

    migrate(root)
    assert {name: json.loads((project.records / name).read_text()) for name in stored} == {
        "adopt.json": {**ADOPTION_OF_0_3_0, "restart_policy": "always", "postgres": 15},
        "file-backup-status.json": {"filled": ["uploads"], "contents": [{"name": "uploads", "files": 50}]},
        "upgrade-minor.json": {"collations": [["shop", 100]]},
    }
    assert {*map(json.dumps, stored.values())} <= {*originals(root)}


def test_damaged_record_is_left_to_its_reader(folder):
    project = load(root := started(folder))
    (project.records / "adopt.json").write_bytes(b"\xff{")
    migrate(root)
    assert ((project.records / "adopt.json").read_bytes(), FORMAT.read(project)) == (b"\xff{", 12)


def test_started_cluster_over_hosts_gets_its_record(folder):
    migrate(root := started(folder, runtime="hosts"))
    assert DEPLOYED_HOSTS.read(load(root)).has_database


def test_number_of_a_newer_release_stays(folder):
    FORMAT.write(project := load(root := started(folder)), 13)
    migrate(root)
    assert FORMAT.read(project) == 13
