"""The Compose files that a folder's scripts name."""

import os
from pathlib import Path

import pytest

from haop.application import start_scripts

BASE, BOTH = "compose.yaml", "compose.yaml prod.yml"
CONTINUED = "# año\ndocker compose \\\n\t-f compose.yaml \\\n\t-f prod.yml \\\n\tup -d\n"


def found(folder, name, content):
    for each in ("compose.yaml", "prod.yml", "my stack.yml"):
        (folder / each).touch()
    (folder / name).parent.mkdir(parents=True, exist_ok=True)
    (folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
    return {" ".join(Path(file).name for file in call.files) for call in start_scripts.compose_calls(folder)}


@pytest.mark.parametrize(("name", "text", "expected"), [
    ("up.sh", "sudo docker-compose --file=compose.yaml --profile web --file ./prod.yml up", {BOTH}),
    ("up.sh", 'git pull && docker compose -f "my stack.yml" up -d; docker compose logs -f db', {"my stack.yml"}),
    ("bin/dc", 'exec docker compose -f "$(dirname "$0")/../compose.yaml" "$@"', {BASE}),
    ("scripts/up.sh", 'ROOT="$(cd "$(dirname "$0")/.." && pwd)"\ndocker compose -f "$ROOT/compose.yaml" up', {BASE}),
    ("up.sh", 'FILE="${FILE:-compose.yaml}"\n$DC -f "$FILE" up', {BASE}),
    ("up.sh", 'f=(\n "-f" compose.yaml\n)\nif x; then f+=(-f prod.yml); fi\ndocker compose "${f[@]}" up', {BASE, BOTH}),
    ("up.sh", 'F="-f compose.yaml"\n[ "$1" ] && F="$F -f prod.yml"\ndocker compose $F up', {BASE, BOTH}),
    ("up.sh", 'docker compose -f compose.yaml -f "compose.$1.yaml" up', {BASE}),
    ("up.sh", "export COMPOSE_FILE=compose.yaml:prod.yml\ndocker compose up", {BOTH}),
    ("Makefile", "DC ?= docker compose\nYML := compose.yaml\nup: ## start\n\t@$(DC) -f ${YML} up", {BASE}),
    ("Makefile", "DC := $(shell which docker-compose)\nup:\n\t$(DC) -f $(CURDIR)/compose.yaml up", {BASE}),
    ("justfile", 'file := "compose.yaml"\nup:\n  docker compose -f {{ file }} up', {BASE}),
    ("Taskfile.yml", "vars:\n  F: prod.yml\ncmd: >\n  docker compose\n  -f compose.yaml\n  -f {{.F}}\n  up", {BOTH}),
    ("package.json", '{"scripts": {"up": "docker compose -f \\"compose.yaml\\" up"}}', {BASE}),
    ("deploy/systemd/shop.service", "ExecStart=/usr/bin/docker compose -f compose.yaml up", {BASE}),
    ("shop.service", 'Environment="COMPOSE_FILE=compose.yaml"', {BASE}),
    ("up.sh", "# docker compose -f compose.yaml up\necho 'or: docker compose -f compose.yaml up'", set()),
    ("up.sh", "[ -f compose.yaml ] && docker compose up; rm -f prod.yml", set()),
    ("up.sh", "docker compose -f compose.yaml logs -f; docker compose -f other.yml up", set()),
    ("README.md", "docker compose -f compose.yaml up", set()),
    ("node_modules/x/up.sh", "docker compose -f compose.yaml up", set()),
])  # fmt: skip
def test_files_that_a_script_names(tmp_path, name, text, expected):
    assert found(tmp_path, name, text) == expected


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("end", ["\n", "\r\n", " \n"])
def test_script_as_editors_save_it(tmp_path, encoding, end):
    assert found(tmp_path, "up.sh", CONTINUED.replace("\n", end).encode(encoding)) == {BOTH}


def test_pipes_loops_and_variables_without_end_hide_no_script(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "loop").symlink_to(tmp_path)
    (tmp_path / "a.sh").write_text("A=$B$B\nB=$A$A\ndocker compose -f $A up\n" + "x=(" * 10_000)
    assert found(tmp_path, "up.sh", CONTINUED) == {BOTH}


def test_script_at_the_top_of_the_repository_is_read(tmp_path):
    for name in (".git", "docker"):
        (tmp_path / name).mkdir()
    assert found(tmp_path / "docker", "../Makefile", "up:\n\tdocker compose -f docker/compose.yaml up") == {BASE}
