"""Every JSON document has golden keys, and none of those that need no server is removed."""

import re

import pytest

from haop.drills.ledger.file import SCHEMA as LEDGER
from tests.releases import documents, golden
from tests.releases.versions import CHECKOUT

pytestmark = pytest.mark.quick

_ADD = "Add its document to tests/releases/documents.py, then: python -m tests.releases.golden"


def golden_lines() -> set[str]:
    return {line for path in golden.FOLDER.glob("json-*.txt") for line in golden.read(path.stem)}


def test_every_golden_key_is_printed_and_every_key_is_golden():
    found, promised = documents.json_keys(), golden.read("json-documents")
    assert not sorted(promised - found), "Users rely on these; bring them back."
    assert not sorted(found - promised), "To make these public for ever: python -m tests.releases.golden"


def test_every_command_with_json_has_golden_keys():
    commands = {match[1] for line in golden.read("commands") if (match := re.fullmatch("haop (.+) --json", line))}
    assert commands
    assert not commands - {re.split(": | --", line)[0] for line in golden_lines()}, _ADD


def test_the_golden_schemas_are_those_of_the_source():
    source = "".join(path.read_text() for path in (CHECKOUT / "haop").rglob("*.py"))
    schemas = {*re.findall(r'"(haop\.[\w.-]+/\d+)"', source)} - {LEDGER}  # a stored file, which no command prints
    promised = {line.partition(" = ")[2] for line in golden_lines() if ": .schema = " in line}
    assert not schemas - promised, _ADD
    assert not promised - schemas, "Users rely on these."
