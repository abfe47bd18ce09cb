"""explain: what a code means."""

from typing import Annotated

import typer

from haop.cli.options import JsonOption


def register(app: typer.Typer) -> None:
    app.command()(explain)


def explain(
    code: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CODE]", help="Code of a finding, as status, doctor, adopt or an alert print it."),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Explain a finding: what it means, and what to do.

    Prints its section of the manual; without CODE, lists all codes. Needs no project and no network.

    \b
    Examples:
      haop explain no-primary
      haop explain start-here
      haop explain
    """
    import itertools
    import shutil
    import textwrap

    from haop import manual
    from haop.cli.output.console import print_json

    found = manual.explain(" ".join(code)) if code else manual.explanations()
    width = max(min(shutil.get_terminal_size().columns, 100), 20)
    if as_json:
        entries = [{"code": e.code, "chapter": e.chapter, "page": e.page, "markdown": e.markdown} for e in found]
        print_json({"explanations": entries})
        return
    if code:
        parts = [(f"{entry.code}: {entry.chapter[0].lower()}{entry.chapter[1:]}", entry.text(width)) for entry in found]
    else:
        parts = []
        for chapter, entries_of in itertools.groupby(sorted(found, key=lambda e: e.chapter), lambda e: e.chapter):
            codes = "  ".join(sorted(entry.code for entry in entries_of))
            parts.append((chapter, textwrap.fill(codes, width, break_on_hyphens=False, break_long_words=False)))
    typer.echo("\n\n".join(f"{typer.style(title, bold=True)}\n\n{text}" for title, text in parts))
