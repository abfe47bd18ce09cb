"""The pages of the manual that explain codes, as plain text. The wheel has them, so they need no network."""

import difflib
import re
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass

from haop.errors import Refused
from haop.system.files import shipped

_LINK = re.compile(r"\[([^\]]+)\]\(([^)\s]+)\)")
_KEPT_SPACE = "\xa0"  # textwrap does not break a line there


@dataclass(frozen=True)
class Explanation:
    code: str
    chapter: str
    page: str
    markdown: str

    def text(self, width: int) -> str:
        """The explanation in lines of that width. A command stays on one line, so that it can be copied."""
        return "\n".join(_lines(self.markdown, self.page, width)).strip("\n").replace(_KEPT_SPACE, " ")


def explanations() -> list[Explanation]:
    """Every explained code, in the order of the manual. `haop adopt` shares some codes with findings."""
    return [*_sections("troubleshooting.md"), *_rows("adopt-codes.md")]


def explain(typed: str) -> list[Explanation]:
    """The explanations of a code. Case does not matter, and a space or an underscore counts as a hyphen.

    Raises:
        Refused: there is no such code; the hint names the nearest.
    """
    known, wanted = explanations(), _key(typed)
    if found := [entry for entry in known if _key(entry.code) == wanted]:
        return found
    codes = {_key(entry.code): entry.code for entry in known}
    containing = [key for key in codes if wanted and wanted in key]
    nearest = dict.fromkeys([*containing, *difflib.get_close_matches(wanted, codes, cutoff=0.7)])
    suggestion = f"nearest: {', '.join(codes[key] for key in [*nearest][:8])}; " if nearest else ""
    raise Refused(f"there is no code {typed!r}", hint=f"{suggestion}all codes: haop explain")


def _key(text: str) -> str:
    return "-".join(re.findall(r"[^\W_]+", text.lower()))


def _parts(text: str, mark: str) -> Iterator[tuple[str, str]]:
    """The title and the text below each heading of that level."""
    for part in re.split(rf"(?m)^{mark} ", text)[1:]:
        title, _, body = part.partition("\n")
        yield title, body.strip()


def _chapters(page: str) -> Iterator[tuple[str, str]]:
    return _parts((shipped("docs") / page).read_text(encoding="utf-8"), "##")


def _sections(page: str) -> Iterator[Explanation]:
    for chapter, text in _chapters(page):
        sections = [*_parts(text, "###")]
        for title, body in sections:
            for name in title.split(", "):
                yield Explanation(name.lower().replace(" ", "-"), chapter, page, body)
        if not sections:
            yield Explanation(_key(chapter), "Other topics", page, text)


def _rows(page: str) -> Iterator[Explanation]:
    for chapter, text in _chapters(page):
        columns: list[str] = []
        for line in text.splitlines():
            if line.startswith("| code |"):
                columns = _cells(line)[1:]
            elif line.startswith("| `"):
                code, *cells = _cells(line)
                body = "\n".join(f"- {name.capitalize()}: {cell}" for name, cell in zip(columns, cells, strict=True))
                yield Explanation(code.strip("`"), f"{chapter} (haop adopt)", page, body)


def _cells(row: str) -> list[str]:
    return row.strip("| ").split(" | ")


def _lines(markdown: str, page: str, width: int) -> Iterator[str]:
    for number, part in enumerate(re.split(r"(?m)^ *```.*\n?", markdown)):
        if number % 2:
            yield from ("", *textwrap.indent(part, "    ").splitlines(), "")
            continue
        for count, paragraph in enumerate(re.split(r"\n\n+", part.strip())):
            yield from [""] if count else []
            if paragraph.startswith("|"):
                items = [f"- {': '.join(_cells(row))}" for row in paragraph.splitlines()[2:]]
            else:
                items = re.split(r"\n(?=- |\d+\. )", paragraph)
            for item in items:
                bullet = re.match(r"(- |\d+\. )?", item)
                yield from textwrap.wrap(
                    _plain(item, page),
                    width,
                    subsequent_indent=" " * (bullet.end() if bullet else 0),
                    break_long_words=False,
                    break_on_hyphens=False,
                )


def _plain(markdown: str, page: str) -> str:
    """One line without emphasis, in which a link is the command or the file that has its target."""

    def link(match: re.Match[str]) -> str:
        words, target = match.groups()
        if "://" in target:
            return target
        if not target.startswith("#") or page != "troubleshooting.md":
            return f"{words} (docs/{target})"
        command = f"`haop explain {target[1:]}`"
        return command if words == target[1:] else f"{words} ({command})"

    text = _LINK.sub(link, " ".join(markdown.split())).replace("**", "")
    return re.sub(r"`[^`]*`", lambda span: span[0].replace(" ", _KEPT_SPACE) if len(span[0]) < 50 else span[0], text)
