"""The edits of haop.toml, and the choice of the new image."""

import pytest

from haop.errors import Refused
from haop.model.config.sections import ComposeSpec
from haop.model.config.spec import ClusterSpec
from haop.upgrade.configuration import config_with_programs, target_programs
from haop.upgrade.records import Programs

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
