"""Every command prints its result through `show`, as text or as JSON."""

import ast
import json
from pathlib import Path

import pytest
import typer

from haop import cli
from haop.cli.output import Result, show, show_stream, styled, verbatim

pytestmark = pytest.mark.quick

COMMANDS = sorted(path for folder in ("commands", "drill") for path in Path(cli.__file__).parent.glob(f"{folder}/*.py"))
PRINTERS = {"OUT", "dumps", "print_document", "print_line", "print_plain"}


def violations(source):
    """Names that print by themselves, and branches on `as_json` that print. A refusal of options may test it."""
    for definition in ast.parse(source).body:
        for node in ast.walk(definition):
            if name := PRINTERS & {getattr(node, field, None) for field in ("id", "attr", "name")}:
                yield f"line {node.lineno}: {name.pop()}"
            if isinstance(node, ast.If | ast.IfExp) and "as_json" in ast.unparse(node.test):
                prints = any(word in ast.unparse(node) for word in ("show", "return", "echo"))
                if isinstance(node, ast.IfExp) or node.orelse or prints:
                    yield f"line {node.lineno}: branch on as_json"


@pytest.mark.parametrize("module", COMMANDS, ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_no_command_prints_by_itself_or_chooses_the_form(module):
    assert [*violations(module.read_text())] == []


@pytest.mark.parametrize("body", ["OUT.print(1)", "json.dumps(1)", "if not as_json: show(1)", "a if as_json else b"])
def test_the_rule_notices_a_violation(body):
    assert [*violations(f"def command():\n    {body}")]


def test_text_does_not_compute_the_document(capsys):
    show(Result(["one", styled("remark", err=True), verbatim("a\tb")], pytest.fail))
    assert capsys.readouterr() == ("one\na\tb\n", "remark\n")


def test_json_is_one_document_without_the_text_before_it(capsys):
    show(Result(["plan"]), as_json=True)
    with pytest.raises(typer.Exit) as ended:
        show(Result(map(pytest.fail, ["the text was computed"]), lambda: {"done": True}, 3), as_json=True)
    assert (json.loads(capsys.readouterr().out), ended.value.exit_code) == ({"done": True}, 3)


def test_stream_has_one_line_of_json_for_each_entry(capsys):
    show_stream([1, 2], as_json=True, text=pytest.fail, document=lambda entry: {"n": entry})
    assert capsys.readouterr().out == '{"n": 1}\n{"n": 2}\n'
