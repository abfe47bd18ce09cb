"""The result of `haop explain`."""

import shutil
from collections.abc import Iterator, Sequence
from itertools import groupby

import typer

from haop.cli.output import Result, verbatim
from haop.model.catalogue.explanations import Explanation
from haop.model.wrapping import wrap


def sections(found: Sequence[Explanation]) -> Result:
    """Return the whole text of each explanation."""
    titled = ((f"{each.code}: {each.chapter[0].lower()}{each.chapter[1:]}", each.text(_width())) for each in found)
    return _result(found, titled)


def index(found: Sequence[Explanation]) -> Result:
    """Return the codes of the explanations, by chapter."""
    chapters = groupby(sorted(found, key=lambda each: each.chapter), lambda each: each.chapter)
    lines = ((title, " ".join(sorted(each.code for each in entries))) for title, entries in chapters)
    return _result(found, ((title, wrap(codes, _width(), hang=0)) for title, codes in lines))


def _result(found: Sequence[Explanation], parts: Iterator[tuple[str, str]]) -> Result:
    text = "\n\n".join(f"{typer.style(title, bold=True)}\n\n{body}" for title, body in parts)
    entries = [{"code": it.code, "chapter": it.chapter, "page": it.page, "markdown": it.markdown} for it in found]
    return Result([verbatim(text)], {"schema": "haop.explain/1", "explanations": entries})


def _width() -> int:
    return max(min(shutil.get_terminal_size().columns, 100), 20)
