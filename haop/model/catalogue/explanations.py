"""The entries of the catalogue as Markdown and as plain text, for `haop explain`."""

import difflib
import posixpath
import re
import textwrap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from haop.errors import Refused
from haop.model import catalogue
from haop.model.wrapping import wrap

FINDINGS_PAGE, ADOPTION_PAGE = "troubleshooting.md", "adopt-codes.md"
STATUS, DOCTOR, OTHER = "Found by haop status", "Found by haop doctor", "Other topics"
_LINK = re.compile(r"\[([^\]]+)\]\(([^)\s]+)\)")


@dataclass(frozen=True)
class Explanation:
    code: str
    chapter: str
    page: str
    markdown: str

    def text(self, width: int) -> str:
        """Return the explanation in lines of that width. A command stays on one line, so that it can be copied."""
        return "\n".join(_lines(self.markdown, self.page, width)).strip("\n")


def explanations() -> list[Explanation]:
    """Return the explanation of every code, in the order of the manual.

    `haop adopt` shares some codes with findings.
    """
    return [
        *_findings(STATUS, catalogue.status_entries()),
        *_findings(DOCTOR, catalogue.doctor_entries()),
        *_topics(),
        *_remarks(),
    ]


def explain(typed: str) -> list[Explanation]:
    """Return the explanations of a code, or of the findings of an alert.

    Case does not matter, and a space or an underscore counts as a hyphen.

    Raises:
        Refused: there is no such code; the hint names the nearest.
    """
    known, wanted = explanations(), _key(typed)
    raising = {
        it.code for it in catalogue.status_entries().values() if wanted in (_key(rule.name) for rule in it.alerts)
    }
    if found := [it for it in known if _key(it.code) == wanted or (it.chapter == STATUS and it.code in raising)]:
        return found
    codes = {_key(entry.code): entry.code for entry in known}
    containing = [key for key in codes if wanted and wanted in key]
    nearest = dict.fromkeys([*containing, *difflib.get_close_matches(wanted, codes, cutoff=0.7)])
    suggestion = f"nearest: {', '.join(codes[key] for key in [*nearest][:8])}; " if nearest else ""
    raise Refused(f"there is no code {typed!r}", hint=f"{suggestion}all codes: haop explain")


def _key(text: str) -> str:
    return "-".join(re.findall(r"[^\W_]+", text.lower()))


def _findings(chapter: str, entries: Mapping[str, catalogue.Entry]) -> Iterator[Explanation]:
    for entry in entries.values():
        severity = "" if entry.meaning.startswith("**") else f"**{entry.severities[0]}.** "
        items = {"haop did": entry.action, "Do": entry.remedy, "Alert": _alerts(entry)}
        items["Reported instead of"] = ", ".join(map(_effect, entry.hides))
        bullets = "\n".join(f"- {name}: {' '.join(text.split())}" for name, text in items.items() if text)
        parts = (f"{severity}{entry.meaning}", bullets, entry.notes)
        yield Explanation(entry.code, chapter, FINDINGS_PAGE, "\n\n".join(part.strip() for part in parts if part))


def _effect(effect: catalogue.Effect) -> str:
    return f"`{effect.code}` for {effect.node}" if effect.node else f"`{effect.code}`"


def _alerts(entry: catalogue.Entry) -> str:
    def text(rule: catalogue.AlertRule) -> str:
        node = f" for {rule.node.replace('.*', '').replace('-', '')}" if rule.node != ".*" else ""
        severity = f" as {rule.severity}" if rule.severity != ".*" else ""
        return f"`{rule.name}`{node}{severity}".replace("|", " or ")

    return f"{', otherwise '.join(map(text, entry.alerts)) or 'none'}."


def _topics() -> Iterator[Explanation]:
    for topic in catalogue.topics():
        for code in topic.codes:
            yield Explanation(code, topic.chapter or OTHER, FINDINGS_PAGE, topic.text.strip())


def _remarks() -> Iterator[Explanation]:
    for each in catalogue.adoption_remarks("refusals"):
        text = f"- The database: {' '.join(each.meaning.split())}\n- Do: {' '.join(each.remedy.split())}"
        yield Explanation(each.code, "Reasons for refusal (haop adopt)", ADOPTION_PAGE, text)
    for each in catalogue.adoption_remarks("notes"):
        yield Explanation(each.code, "Notes in the plan (haop adopt)", ADOPTION_PAGE, f"- Means: {note_text(each)}")


def note_text(note: catalogue.Remark) -> str:
    """Format a note of `haop adopt` as one line."""
    return ("14 and older: " if note.only == "dump" else "") + " ".join(note.meaning.split())


def _row(row: str) -> str:
    """Return the row of a table as one line. A cell that is a whole sentence needs no colon after it."""
    return re.sub(r"(?<=\.) \| ", " ", row.strip("| ")).replace(" | ", ": ")


def _lines(markdown: str, page: str, width: int) -> Iterator[str]:
    for number, part in enumerate(re.split(r"(?m)^ *```.*\n?", markdown)):
        if number % 2:
            yield from ("", *textwrap.indent(part, "    ").splitlines(), "")
            continue
        for count, paragraph in enumerate(re.split(r"\n\n+", part.strip())):
            yield from [""] if count else []
            if paragraph.startswith("|"):
                items = [f"- {_row(row)}" for row in paragraph.splitlines()[2:]]
            else:
                items = re.split(r"\n(?=- |\d+\. )", paragraph)
            for item in items:
                yield wrap(_plain(item, page), width, hang=0)


def _plain(markdown: str, page: str) -> str:
    """Convert Markdown to one plain line, in which a link becomes the command or the file that has its target."""

    def link(match: re.Match[str]) -> str:
        words, target = match.groups()
        if "://" in target:
            return target
        if not target.startswith("#") or page != FINDINGS_PAGE:
            return f"{words} ({posixpath.normpath('docs/' + (page if target.startswith('#') else '') + target)})"
        command = f"`haop explain {target[1:]}`"
        return command if words == target[1:] else f"{words} ({command})"

    return _LINK.sub(link, " ".join(markdown.split())).replace("**", "")
