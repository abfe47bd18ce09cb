"""The result of each image, and the table of all results."""

from dataclasses import dataclass, field

STEPS = ("pull", "start", "protect", "restore", "adopt", "failover", "undo")
CLEANUP = "cleanup"
PASSED, FAILED, INTERRUPTED, NOT_RUN = "passed", "FAILED", "interrupted", "-"
NO_IMAGE = "no image for this architecture"


@dataclass
class Result:
    image: str
    digest: str = "-"
    is_stand_in: bool = False
    outcomes: dict[str, str] = field(default_factory=lambda: dict.fromkeys((*STEPS, CLEANUP), NOT_RUN))

    @property
    def has_passed(self) -> bool:
        return set(self.outcomes.values()) == {PASSED}


def table(results: list[Result]) -> str:
    """Return a table in Markdown that is also aligned as text, and a summary below it."""
    rows = [("image", *STEPS, CLEANUP, "digest")]
    rows += [
        (f"{each.image} (stand-in)" if each.is_stand_in else each.image, *each.outcomes.values(), each.digest)
        for each in results
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, tuple("-" * width for width in widths))
    lines = [f"| {' | '.join(map(str.ljust, row, widths, strict=False))} |" for row in rows]
    summary = f"Images that passed: {sum(each.has_passed for each in results)} of {len(results)}."
    if any(each.is_stand_in for each in results):
        summary += " A stand-in says nothing about the upstream image of its name."
    return "\n".join((*lines, "", summary))
