"""The manual lists what a cluster over several hosts cannot do, in the words of the refusals."""

from pathlib import Path

from haop.model.config import limits


def test_manual_has_every_limit_and_no_other():
    page = (Path(__file__).parents[2] / "docs" / "deployments.md").read_text()
    section = page.partition("## Why several hosts lack some features")[2].partition("\n## ")[0]
    table = [line for line in section.splitlines() if line.startswith("|")][2:]
    assert table == [f"| {each.what} | {each.reason} | {each.instead} |" for each in limits.OVER_HOSTS]
