"""The lines of an adopted service mean the same without their comments."""

import re

import pytest

from haop import project
from haop.adoption import override, override_text
from haop.adoption.record import ComposeProject, Override
from haop.model import extends
from haop.project import rendering

OVER_HOSTS_BY_0_3 = """\
# >>> haop adopt
# The database runs in the cluster of hosts/haop.toml, and the service db leads to its primary.
# To get the single container back: haop move --back; haop adopt --undo
services:
  "db":
    extends: { file: "hosts/stack/endpoint/service.yaml", service: endpoint }
    # networks: [default, haop-cluster]
    volumes: ["haop-empty:/data"] # in place of the data, which only the nodes may open
    labels: { io.haop.adopted: &adopted "app" } # no other project of these files gets this database
    environment: { HAOP_ADOPTED: *adopted, HAOP_PROJECT: "${COMPOSE_PROJECT_NAME:-}" }
# networks:
  # haop-cluster: { name: shop, external: true }
volumes:
  haop-empty: {}
  haop-files: { name: haop-endpoint-shop, external: true }
# <<< haop adopt
"""


def rendered(folder="haop", cluster="shop"):
    values = {"service": "db", "project": "app", "mount": "/data", "variables": {}, "on_default": True, "is_new": True}
    frame = {"heading": override_text.heading(folder, "db"), "end": override_text.END}
    return rendering.override({**values, **frame, "folder": folder, "cluster": cluster})


def written(folder, text):
    file = folder / "compose.override.yaml"
    file.write_bytes(text.encode())
    application = ComposeProject(name="app", folder=str(folder), files=[str(file)])
    return Override(project=application, service="db", file=str(file), copy=None, text=text)


def without_comments(text):
    return re.sub(r"(?m)^ *# (?!>>>|<<<).*\n", "", text)


@pytest.mark.parametrize("name", ["haop", "my db #1", "año", "a$b", 'a"b'])
def test_the_project_is_found_without_comments(tmp_path, name):
    root = tmp_path / name
    root.mkdir()
    (root / "haop.toml").touch()
    lines = written(tmp_path, "# like the cluster of other/haop.toml\n" + without_comments(rendered(name)))
    assert override.named_folder(lines) == root
    assert project.find(tmp_path) == root


@pytest.mark.parametrize(
    ("text", "folder"),
    [
        ("extends:\n  file: my db/stack/endpoint/service.yaml\n", "my db"),
        ("extends: {file: 'it''s/stack/endpoint/service.yaml', service: endpoint}", "it's"),
        ('# extends: { file: "haop/stack/endpoint/service.yaml" }', None),
        ('extends: { file: "common.yaml" }', None),
    ],
)
def test_the_folder_is_read_in_each_style_of_yaml(text, folder):
    assert extends.folder_in(text) == folder


def test_changed_lines_equal_new_ones(tmp_path):
    lines = written(tmp_path, override_text.with_cluster(rendered(), "shop-follower"))
    assert override.rewrite(lines, tmp_path / "a$b").text == rendered("a$b", "shop-follower")


@pytest.mark.parametrize("edit", [str, without_comments, lambda text: re.sub(r"\r?\n", "\r\n", text)])
def test_a_move_back_restores_the_lines(tmp_path, edit):
    before = edit(rendered())
    moved = override.converted(written(tmp_path, before), tmp_path / "hosts", "haop-endpoint-shop")
    assert override_text.is_for_hosts(moved)
    assert not re.search(r"(?m)^ *networks:", moved)
    assert override.converted(written(tmp_path, edit(moved)), tmp_path / "haop", None) == before


def test_a_move_back_restores_the_lines_of_an_earlier_release(tmp_path):
    assert override.converted(written(tmp_path, OVER_HOSTS_BY_0_3), tmp_path / "haop", None) == rendered()
