"""The user's settings and secrets outlast an adoption and its undo."""

from dataclasses import replace
from pathlib import Path

from haop.application.adoption_record import Account, AdoptedVolume, AdoptionRecord
from haop.core.project import CONFIG, ENV, Project, env_file, rendering, toml_text
from haop.steps.protect import conversion
from tests.unit.samples.protected import CLUSTER, CONTAINER

RECORD = AdoptionRecord(
    container="db",
    id="1",
    taken=AdoptedVolume(volume="data", mount="/data", before=".", after="haop"),
    accounts=(Account(name="postgres", made=True, password_key="POSTGRES_PASSWORD"),),
    undo=(),
)
TABLES = '[backup]\nrepository = "/mnt/b"\nkeep = "6mo"  # by law\n[monitoring]\nport = 9999\n'
SECRETS = "OFFSITE_PASSWORD='a $b'  # in the safe\nNOTIFY_URLS=json://localhost\n"


def project(spec, files):
    return Project(Path("shop"), spec, config=files[CONFIG], env=files[ENV])


def edited(spec):
    new = rendering.project_files(spec)
    return {CONFIG: toml_text.with_key(new[CONFIG] + TABLES, "guard", "metrics", 9788), ENV: new[ENV] + SECRETS}


def test_edits_outlast_both_ways():
    first = edited(CONTAINER)
    cluster = conversion.for_cluster(project(CONTAINER, first), rendering.project_files(CLUSTER))
    last = conversion.for_container(project(CLUSTER, cluster), RECORD, CONTAINER)

    assert cluster[ENV].startswith(first[ENV])
    assert toml_text.parse(last[CONFIG]) == toml_text.parse(first[CONFIG])
    assert last[CONFIG].count("by law") == 1
    assert SECRETS in last[ENV]
    assert conversion.chosen_passwords(env_file.values(last[ENV])) == []


def test_container_gets_no_key_that_needs_a_cluster_but_a_password_that_haop_chose():
    files = edited(CLUSTER)
    files[CONFIG] = toml_text.with_key(files[CONFIG] + "exporter = true\n[pooler]\n", "backup", "zero_loss", value=True)
    record = replace(RECORD, accounts=(Account(name="a", made=False, password_key="DATABASE_PASSWORD"),))

    last = conversion.for_container(project(CLUSTER, files), record, CONTAINER)

    assert toml_text.parse(last[CONFIG]) == toml_text.parse(edited(CONTAINER)[CONFIG])
    assert conversion.chosen_passwords(env_file.values(last[ENV])) == ["DATABASE_PASSWORD"]
