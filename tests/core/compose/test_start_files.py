"""Which Compose file gets haop's lines. Compose only reads the files; no container runs."""

from dataclasses import replace
from pathlib import Path

import pytest

from haop.application import override_file, start_command, without_override
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.steps.adoption import override_placement, override_setup
from tests.unit.samples.override import ON_ONE_MACHINE_BY_0_3, rendered, written

FILES = {
    "compose.yaml": "name: shop\nservices: {db: {image: postgres, volumes: ['data:/data']}}\nvolumes: {data: {}}",
    "ports.yaml": "services: {db: {ports: ['5432']}}",
    "again.yaml": "services: {db: {volumes: ['data:/data']}}",
    "test.yaml": "services: {db: {volumes: ['./test:/data']}}",
    "tools.yaml": "services: {lint: {image: lint}}",
}


@pytest.mark.parametrize(("started", "script", "file", "options", "is_remarked"), [
    ("compose.yaml", "", "compose.override.yaml", "", False),
    ("compose.yaml", "-f compose.yaml", "compose.yaml", "-f compose.yaml ", False),
    ("compose.yaml", "-f compose.yaml -f ports.yaml", "compose.yaml", "-f compose.yaml ", False),
    ("compose.yaml", "-f compose.yaml -f again.yaml", "compose.override.yaml", "", True),
    ("compose.yaml", "-f compose.yaml -f test.yaml", "compose.override.yaml", "", False),
    ("compose.yaml", "-p test -f compose.yaml", "compose.override.yaml", "", False),
    ("compose.yaml", "-f tools.yaml", "compose.override.yaml", "", False),
    ("compose.yaml ports.yaml", "", "ports.yaml", "-f compose.yaml -f ports.yaml ", False),
    ("compose.yaml ports.yaml", "-f compose.yaml", "compose.yaml", "-f compose.yaml -f ports.yaml ", False),
    ("compose.yaml again.yaml", "-f compose.yaml", "again.yaml", "-f compose.yaml -f again.yaml ", True),
])  # fmt: skip
def test_lines_go_where_most_starts_read_them(tmp_path, started, script, *, file, options, is_remarked):
    for name, text in {**FILES, "up.sh": f"docker compose {script} up"}.items():
        (tmp_path / name).write_text(text)
    files = [str(tmp_path / name) for name in started.split()]
    project = ComposeProject(name="shop", folder=str(tmp_path), files=files)
    lines = Override(project=project, service="db", file="", copy=None, text=rendered())
    chosen = override_placement.choose_file(lines, project, "shop_data", tmp_path / "shop-ha", may_create=True)
    assert (Path(chosen.override.file).name, chosen.command) == (file, f"docker compose {options}up --detach")
    assert bool(chosen.remarks) == is_remarked
    assert ("---" in chosen.override.text) == bool(chosen.override.copy) == (file in FILES)


def test_a_repair_replaces_lines_that_extend_a_lost_file(tmp_path):
    (tmp_path / "compose.yaml").write_text(FILES["compose.yaml"])
    old = written(tmp_path, ON_ONE_MACHINE_BY_0_3)
    old = replace(old, project=replace(old.project, files=[str(tmp_path / "compose.yaml"), old.file]))
    override_setup.install(replace(old, text=rendered()), "app_data", former=old)
    assert override_file.read(old) == rendered()


@pytest.mark.parametrize("is_in_shell", [False, True])
def test_a_copy_of_the_folder_is_read_with_the_files_of_compose_file(tmp_path, monkeypatch, is_in_shell):
    (tmp_path / "base.yaml").write_text(FILES["compose.yaml"])
    lines, named = written(tmp_path, rendered()), "base.yaml:compose.override.yaml"
    if is_in_shell:
        monkeypatch.setenv("COMPOSE_FILE", named)
    else:
        (tmp_path / ".env").write_text(f"COMPOSE_FILE={named}\n")
    lines = replace(
        lines, project=replace(lines.project, files=start_command.files_including(Path(lines.file), tmp_path))
    )
    assert without_override.service(lines, tmp_path)["image"] == "postgres"
