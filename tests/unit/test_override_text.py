"""The lines of an adopted service mean the same without their comments."""

import re

import pytest
import yaml

from haop.addons.endpoint import adopted_service
from haop.application import database_image, gitignore, override_file, override_text, relocation
from haop.core import project
from haop.model import named_folder
from tests.unit.samples.override import ON_ONE_MACHINE_BY_0_3, OVER_HOSTS_BY_0_3, rendered, spec, written

FORMATTED_AND_EDITED = """\
# >>> haop adopt
services:
    db:
        extends:
            {
                file: 'haop/stack/endpoint/service.yaml',
                service: endpoint,
            }
        restart: always
        networks: [default, haop-cluster]
        volumes:
            - haop-empty:/data
            - ./dumps:/dumps
        labels:
            io.haop.adopted: &adopted app
        environment:
            { HAOP_ADOPTED: *adopted, TZ: UTC }
networks:
    haop-cluster:
        name: shop
        external: true
volumes:
    haop-empty: {}
# <<< haop adopt
"""


def converted(text, folder, cluster, image=None):
    return override_text.with_folder(override_text.for_cluster(text, cluster, image), folder, "db")


def without_comments(text):
    return re.sub(r"(?m)^ *# (?!>>>|<<<).*\n", "", text)


@pytest.mark.parametrize("name", ["haop", "my db #1", "año", "a$b", 'a"b'])
def test_the_project_is_found_without_comments(tmp_path, name):
    root = tmp_path / name
    root.mkdir()
    (root / "haop.toml").touch()
    lines = written(tmp_path, "# like the cluster of other/haop.toml\n" + without_comments(rendered(name)))
    assert override_file.named_folder(lines) == root
    assert project.find(tmp_path) == root


@pytest.mark.parametrize(
    ("text", "folder"),
    [
        ("extends:\n  file: my db/stack/endpoint/service.yaml\n", "my db"),
        ("extends: {file: 'it''s/stack/endpoint/service.yaml', service: endpoint}", "it's"),
        ('# extends: { file: "haop/stack/endpoint/service.yaml" }', None),
        ("  x-haop-folder: my db # a remark\r\n", "my db"),
        ("  x-haop-folder: 'it''s'", "it's"),
        ("  # x-haop-folder: haop", None),
        ('extends: { file: "common.yaml" }', None),
    ],
)
def test_the_folder_is_read_in_each_style_of_yaml(text, folder):
    assert named_folder.folder_in(text) == folder


def test_changed_lines_equal_new_ones(tmp_path):
    lines = written(tmp_path, override_text.for_cluster(rendered(), spec("shop-follower"), None))
    assert relocation.write_names(lines, tmp_path / "a$b").text == rendered("a$b", "shop-follower")


@pytest.mark.parametrize("edit", [str, without_comments, lambda text: re.sub(r"\r?\n", "\r\n", text)])
def test_a_move_back_restores_the_lines(edit):
    before = edit(rendered())
    moved = converted(before, "hosts", spec("shop-hosts", over_hosts=True), "postgres:18")
    assert (override_text.is_for_hosts(before), override_text.is_for_hosts(moved)) == (False, True)
    assert "name: haop-endpoint-shop-hosts," in moved
    assert not re.search(r"(?m)^ *networks:", moved)
    assert converted(edit(moved), "haop", spec()) == before


@pytest.mark.parametrize("text", [OVER_HOSTS_BY_0_3, ON_ONE_MACHINE_BY_0_3], ids=["hosts", "one machine"])
def test_converted_lines_of_an_earlier_release_equal_new_ones(text):
    assert override_text.is_for_hosts(text) == (text is OVER_HOSTS_BY_0_3)
    assert converted(text, "haop", spec()) == rendered()


def test_conversion_keeps_the_edits_of_the_user_in_any_style():
    found, new = (yaml.safe_load(text) for text in (converted(FORMATTED_AND_EDITED, "haop", spec()), rendered()))
    service = new["services"]["db"]
    service["restart"] = "always"
    service["volumes"].append("./dumps:/dumps")
    service["environment"] = {**adopted_service.VARIABLES, "HAOP_ADOPTED": "app", "TZ": "UTC"}
    assert found == new


def test_the_lines_change_with_the_allowed_networks_so_that_compose_replaces_the_container():
    assert converted(rendered(), "haop", spec()) == rendered()
    assert converted(rendered(), "haop", spec(endpoint='allow = ["10.0.0.0/8"]')) != rendered()


def test_other_mount_points_keep_the_volume_of_the_scripts():
    text = override_text.with_mounts(override_text.with_mounts(rendered(), ["/a", "/b"]), ["/c"])
    assert yaml.safe_load(text)["services"]["db"]["volumes"] == [adopted_service.MOUNT, "haop-empty:/c"]


@pytest.mark.parametrize(
    ("nodes", "declared", "is_named"),
    [
        (f"postgres:17@sha256:{'0' * 64}", "postgres:17", False),
        ("haop-adopted-shop:01", None, False),
        ("postgres:17", "postgres:16", True),
        ("postgres:17", None, True),
    ],
)
def test_the_lines_name_an_image_only_if_the_service_has_another_than_the_nodes(nodes, declared, is_named):
    assert database_image.image_for_override(spec(image=nodes), declared) == (nodes if is_named else None)


def test_an_extends_of_the_user_is_not_taken_for_that_of_an_earlier_release():
    text = rendered().replace("    init:", "    extends: { file: logging.yaml, service: all }\n    init:")
    assert converted(text, "haop", spec()) == text


@pytest.mark.parametrize("over_hosts", [False, True])
def test_a_clone_gets_a_gitignore_and_an_edited_one_stays(tmp_path, over_hosts):
    file = tmp_path / ".gitignore"
    gitignore.write_if_missing(tmp_path, spec(over_hosts=over_hosts))
    assert {".env", ".haop", ".gitignore"} <= {*file.read_text().splitlines()}
    file.write_text("*")
    gitignore.write_if_missing(tmp_path, spec())
    assert file.read_text() == "*"


def test_an_image_that_the_user_has_written_into_the_lines_stays():
    text = rendered().replace("    init:", "    image: mine\n    init:")
    assert converted(text, "haop", spec(), "postgres:18") == text
