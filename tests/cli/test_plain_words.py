"""The messages, the explanations and the help need none of haop's inner terms, and a hint has one next step."""

import re

import pytest
import typer.main

from haop.cli.app import app
from tests.cli.messages import ROOT, messages
from tests.releases.names import commands

pytestmark = pytest.mark.quick

# The option --route and the command `ip route` are typed, not understood. A lone word is a key or a name.
INNER_TERM = re.compile(r"(?i)(?<!--)(?<!ip )(?<!ip -o )\b(lineage|route|sidecar)s?\b")
# A command after "then" is part of the same step.
ALTERNATIVE = re.compile(r"(?:^|(?<!then): |(?<!then), |\bor )haop (?!(?:has|does|is|keeps|needs|cannot)\b)[-a-z]")


@pytest.fixture(scope="module")
def sentences():
    modules = sorted((ROOT / "haop").rglob("*.py"))
    return [(str(path.relative_to(ROOT)), text) for path in modules for text in messages(path) if " " in text]


def test_no_message_has_an_inner_term(sentences):
    assert [(path, text) for path, text in sentences if INNER_TERM.search(text)] == []


def test_no_explanation_has_an_inner_term():
    files = (ROOT / "haop/model/catalogue").glob("*.toml")
    assert [line for path in files for line in path.read_text().splitlines() if INNER_TERM.search(line)] == []


def test_no_help_has_an_inner_term():
    texts = [
        text
        for _, command in commands(typer.main.get_command(app))
        for text in (command.help, command.epilog, *(getattr(option, "help", None) for option in command.params))
    ]
    assert [text for text in texts if text and INNER_TERM.search(text)] == []


def test_no_hint_names_more_than_a_step_and_one_alternative(sentences):
    assert [(path, text) for path, text in sentences if "\n" not in text and len(ALTERNATIVE.findall(text)) > 2] == []


def test_hint_outside_a_project_has_one_step(haop):
    assert haop("status").err.endswith("\nhint:  to see this machine's projects and their folders: haop list\n")


@pytest.mark.parametrize("template", ["project/haop.toml.j2", "protect/protected.toml.j2"])
def test_template_does_not_claim_every_key(template):
    assert "Every key" not in (ROOT / "templates" / template).read_text()
