"""The edits of haop.toml, and the choice of the new image."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.backup.repository import Lineage, parse
from haop.cli.output import backup as output
from haop.core.project import Project
from haop.errors import Refused
from haop.model.config.sections import ComposeSpec
from haop.model.config.spec import ClusterSpec
from haop.upgrade import records
from haop.upgrade.configuration import config_with_programs, former_images, target_programs
from haop.upgrade.records import Phase, Programs, UpgradeRecord
from tests.observed import haop_toml
from tests.unit.samples.repository import listing

pytestmark = pytest.mark.quick
TEXT = """[cluster]
postgres = 15   # mine

[compose]  # of all
# image = "x"
image = "postgres:15"  # why

[redis]
image = "r"
"""


@pytest.mark.parametrize("text", [TEXT, TEXT.replace("\n", "\r\n"), f"\ufeff{TEXT}"])
def test_only_the_values_change(text):
    changed = config_with_programs(text, Programs(18, "postgres:18"))
    assert changed == text.replace("15", "18")
    assert config_with_programs(changed, Programs(15, "postgres:15")) == text


def test_key_is_added_and_removed():
    text = '[cluster]\npostgres = "16"\n[local]\n# bindir = "/a"\n'
    added = config_with_programs(text, Programs(17, bindir='/opt/"pg" 17'))
    assert added == '[cluster]\npostgres = 17\n[local]\nbindir = "/opt/\\"pg\\" 17"\n# bindir = "/a"\n'
    assert config_with_programs(added, Programs(16)) == text.replace('"16"', "16")


def test_key_in_an_inline_table_changes():
    assert config_with_programs("cluster = { postgres = 15 }\n", Programs(18)) == "cluster = { postgres = 18 }\n"


def spec(image):
    return ClusterSpec(
        name="shop", postgres=15, nodes=(), runtime="compose", parameters={}, compose=ComposeSpec(image=image)
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (None, None),
        ("postgres:15.4", "postgres:18"),
        ("postgres:15-alpine3.20", "postgres:18-alpine3.20"),
        ("docker.io/library/postgres:15-bookworm", "docker.io/library/postgres:18-bookworm"),
    ],
)
def test_official_image_keeps_its_variant(old, new):
    assert target_programs(spec(old), 18, None, None).image == new


@pytest.mark.parametrize(
    ("image", "version", "message"),
    [("postgis/postgis:15-3.4", 18, "run the image"), (None, 99, "does not know"), (None, 14, "newer than 14")],
)
def test_unknown_image_or_version_is_refused(image, version, message):
    with pytest.raises(Refused, match=message):
        target_programs(spec(image), version, None, None)


@pytest.mark.parametrize(
    ("present", "before", "option"),
    [
        (None, None, ""),
        (None, Programs(15), ""),
        ("postgis/postgis:17-3.5", None, " --image IMAGE"),  # after --finish
        ("postgis/postgis:17-3.5", Programs(15, "postgis/postgis:15-3.4"), " --image postgis/postgis:15-3.4"),
        ("postgres:17-alpine", Programs(15), " --image postgres:15"),
    ],
)
def test_printed_copy_of_former_backups_has_the_image_that_it_needs(tmp_path, present, before, option):
    project = Project(tmp_path, haop_toml(runtime="compose", postgres=17, compose=ComposeSpec(image=present)))
    if before:
        sides = {"before": before, "after": Programs(17, present)}
        record = UpgradeRecord(phase=Phase.DONE, primary="db1", by_dump=False, update_extensions=False, **sides)
        records.write(project, record, Phase.DONE)
    repository = replace(parse(listing()), postgres=15, ended=datetime(2026, 1, 1, tzinfo=UTC))
    listed = output.offsite([Lineage(name="old", repository=repository)], former_images(project))
    assert f"to restore it: haop copy ../postgres15 --offsite --line old --postgres 15{option}" in listed.text
