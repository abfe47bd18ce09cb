"""A hint states its commands, an error has a type, and no code searches the text of either."""

import ast
import json
from dataclasses import asdict
from pathlib import Path

import pytest
from docker.errors import APIError

import haop
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.port_errors import PortInUse, RulesRemoved
from haop.clients.postgres.log import rejected_settings
from haop.errors import CommandFailed, HaopError
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, OnlyUp, only_up
from haop.system import programs
from tests.unit.hint_sources import Sources, is_declaration, named_commands

PACKAGE = Path(haop.__file__).parent
ELSEWHERE = {"templates", "agent"}  # they run in other processes, without the model
SEARCHES = {
    "search",
    "match",
    "fullmatch",
    "sub",
    "startswith",
    "endswith",
    "partition",
    "rpartition",
    "replace",
    "split",
}
TEXTS = (".hint", "error.message", "finding.message")


@pytest.fixture(scope="module")
def sources():
    paths = (path.relative_to(PACKAGE) for path in PACKAGE.rglob("*.py"))
    return Sources({str(path): (PACKAGE / path).read_text() for path in paths if path.parts[0] not in ELSEWHERE})


def place(node):
    return f"{node.scopes[-1].path}:{node.lineno}"


def searched(node):
    match node:
        case ast.Compare(ops=[ast.In() | ast.NotIn()]):
            values = node.comparators
        case ast.Call(func=ast.Attribute()) if node.func.attr in SEARCHES:
            values = [node.func.value, *node.args]
        case _:
            return []
    return [ast.unparse(each.values[0] if isinstance(each, ast.BoolOp) else each) for each in values]


def test_every_hint_that_names_a_changing_command_is_a_declaration(sources):
    assert sorted(map(place, sources.undeclared())) == []


def test_declarations_agree_with_their_texts(sources):
    calls = [node for node in sources.nodes if is_declaration(node) and node.func.id == "Hint"]
    written = [call for call in calls if isinstance(call.args[0], ast.Constant | ast.JoinedStr)]
    assert written
    for call in written:
        text, *commands = call.args
        assert {each.value for each in commands} == named_commands(text), place(call)
        assert call.keywords or not sources.included(text), f"{place(call)} needs includes"


@pytest.mark.parametrize(
    "source",
    [
        'Refused("no", hint="haop up")',
        'START = "haop up"\nRefused("no", hint=START if x else None)',
        'def way(): return f"haop rejoin {x}"\nRefused("no", hint=way())',
        'def broken(why, hint): ...\nbroken("no", "haop failover")',
        'Refused("no", hint=f"first {error.hint}")',
    ],
)
def test_undeclared_hint_is_found(source):
    assert len(Sources({"a.py": source}).undeclared()) == 1


def test_hints_and_messages_are_not_searched(sources):
    found = [node.scopes[-1].path for node in sources.nodes if any(each.endswith(TEXTS) for each in searched(node))]
    assert sorted(found) == ["core/cluster/disks.py", "monitoring/messages.py"], "haop/model/hint.py explains these two"


def test_json_has_only_the_text():
    finding = Finding(code="fenced", severity=Severity.ERROR, message="", hint=Hint("haop rejoin db1", "rejoin"))
    assert json.loads(json.dumps(asdict(finding)))["hint"] == "haop rejoin db1"


def test_hint_with_a_further_step_is_more_than_up():
    longer = only_up() + "; then stop your stack"
    assert (longer.commands, isinstance(longer, OnlyUp)) == ({"up"}, False)


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        ("Bind for 127.0.0.1:5432 failed: port is already allocated", PortInUse),
        ("iptables: No chain/target/match by that name.", RulesRemoved),
        ("something else", HaopError),
    ],
)
def test_answer_of_docker_becomes_a_type(answer, kind):
    with pytest.raises(HaopError) as raised, translate_errors("start db1"):
        raise APIError("500", explanation=answer)
    assert (raised.type, raised.value.output) == (kind, answer)


def test_failed_program_has_its_code_and_output():
    with pytest.raises(CommandFailed) as raised:
        programs.run(("sh", "-c", "echo 'a: exit code 127' >&2; exit 3"))
    assert (raised.value.returncode, raised.value.output) == (3, "a: exit code 127")


def test_rejected_settings_name_the_unknown_parameter():
    error = rejected_settings(
        '08:00 [7] LOG:  unrecognized configuration parameter "keep" in file "/a.conf"', "/a.conf"
    )
    assert error.unknown_parameter == "keep"
    assert error.message.endswith('"stack/postgresql.conf"')
