"""Which Compose file gets haop's lines. Compose only reads the files; no container runs."""

from pathlib import Path

import pytest

from haop.adoption import start
from haop.adoption.record import ComposeProject, Override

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
    lines = Override(project=project, service="db", file="", copy=None, text="# haop\nservices:\n")
    chosen = start.choose(lines, project, "shop_data", tmp_path / "shop-ha", may_create=True)
    assert (Path(chosen.lines.file).name, chosen.command) == (file, f"docker compose {options}up --detach")
    assert bool(chosen.remarks) == is_remarked
    assert ("---" in chosen.lines.text) == bool(chosen.lines.copy) == (file in FILES)
