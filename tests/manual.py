"""What tests read from the pages of the manual."""

import re

from tests.checkout import ROOT

DOCS = ROOT / "docs"


def documented_findings() -> set[str]:
    """The codes of `haop status`, `haop doctor` and `haop check` that the manual lists, each in its own row."""
    page = (DOCS / "troubleshooting.md").read_text().partition("## Reported only by an alert")[0]
    return set(re.findall(r"(?m)^\| <a id=\S+></a>`([\w-]+)` \|", page))
