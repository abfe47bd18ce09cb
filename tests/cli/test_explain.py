"""`haop explain` prints the catalogue, without a project."""

import json
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.model.catalogue import explanations
from haop.monitoring import alerts

pytestmark = pytest.mark.quick

DOCS = Path(__file__).parents[2] / "docs"


@pytest.fixture(autouse=True)
def no_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "60")


def explain(*words: str, code: int = 0) -> str:
    result = CliRunner().invoke(app, ["explain", *words])
    assert result.exit_code == code, result.output
    return result.output


@pytest.mark.parametrize(
    "typed", [["no-primary"], ["NO_PRIMARY"], ["no", "primary"], ["[no-primary]"], ["HaopNoPrimary"]]
)
def test_a_code_prints_its_section_and_no_other(typed: list[str]) -> None:
    text = explain(*typed)
    assert "error. No node accepts writes." in text
    assert "`haop failover`" in text, "a command is not broken over two lines"
    assert "split-brain" not in text
    assert max(map(len, text.splitlines())) <= 60


def test_a_code_of_adopt_prints_its_row() -> None:
    assert "- Do: start it without `--rm`" in explain("auto-remove")
    assert explain("checksums-off").count("checksums-off: ") == 2, "a finding, and a note of adopt"


def test_an_unknown_code_names_the_nearest() -> None:
    assert "nearest: no-primary" in explain("no-primray", code=2)
    assert "slot-lost" in explain("slot", code=2)
    assert "nearest" not in explain("zzzz", code=2)


def test_every_code_of_the_manual_is_listed() -> None:
    pages = (DOCS / "troubleshooting.md").read_text() + (DOCS / "adopt-codes.md").read_text()
    codes = {a or b for a, b in re.findall(r'(?m)<a id="([\w-]+)">|^\| `([a-z0-9-]+)` \|', pages)}
    assert len(codes) > 100
    assert codes <= set(explain().split())
    assert codes <= {entry["code"] for entry in json.loads(explain("--json"))["explanations"]}


def test_every_alert_that_names_haop_explain_is_explained() -> None:
    named = re.findall(r"haop explain (Haop\w+)", "\n".join(map(alerts._description, alerts.ALERTS)))
    assert len(named) > 30
    assert all(map(explanations.explain, named))


def test_no_markup_is_left_and_every_reference_works() -> None:
    text = "\n".join(entry.text(10_000) for entry in explanations.explanations())
    assert not re.findall(r"\]\(|\*\*|```|\|---|^#", text, re.MULTILINE)
    references = set(re.findall(r"`haop explain ([a-z_-]+)`", text))
    assert "two-primaries" in references
    for code in references:
        assert explanations.explain(code)
