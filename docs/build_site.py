"""Builds the manual as a site with search, in build/site. A broken link or anchor is an error.

Run it with: make docs

The pages are written for a repository's viewer. The generator gets a copy of them, in which the files that they link
to outside docs/ lie below repository/.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from functools import partial
from pathlib import Path
from typing import Any

from markdown_it import MarkdownIt

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
BUILD = ROOT / "build"
SETTINGS = tomllib.loads((DOCS / "site.toml").read_text(encoding="utf-8"))
PARTS: dict[str, list[str]] = {title: pages for part in SETTINGS["nav"] for title, pages in part.items()}
TRANSLATED = {"Start": "Empezar", "Tasks": "Tareas", "Emergencies": "Emergencias"}  # parts, with their Spanish titles
OUTSIDE = "repository"

# A block of code, which stays as it is; or the target of a link, without its anchor.
_LINK = re.compile(r"(?ms)^ *```.*?^ *```|(?<=\]\()(?!\w+:)(?P<path>[^)#\s]+)")
_SHOWN = {".md", ".html", ".svg", ".png", ".css", ".json", ".txt"}  # a browser would download other files


def main() -> int | str:
    pages = BUILD / "pages"
    for folder in (pages, BUILD / "site"):
        shutil.rmtree(folder, ignore_errors=True)
    if broken := copy_pages(pages):
        return "\n".join(broken)
    settings = {**SETTINGS, "docs_dir": pages.name, "site_dir": "site", "nav": navigation()}
    (config := BUILD / "mkdocs.yml").write_text(json.dumps(settings), encoding="utf-8")  # JSON is YAML
    argv = (sys.executable, "-m", "zensical", "build", "--strict", "--clean", "--config-file", str(config))
    if code := subprocess.run(argv, check=False).returncode:
        return code
    print("To read it, with search: python3 -m http.server --bind 127.0.0.1 --directory build/site")
    return 0


def navigation() -> list[dict[str, Any]]:
    """The five parts, then the translated ones."""
    sources = json.loads((DOCS / "es" / "sources.json").read_text(encoding="utf-8"))
    spanish = {source["english"].replace("..", OUTSIDE): f"es/{name}" for name, source in sources.items()}
    parts = [{title: [spanish[page] for page in PARTS[part] if page in spanish]} for part, title in TRANSLATED.items()]
    return [*SETTINGS["nav"], {"En español": parts}]


def copy_pages(folder: Path) -> list[str]:
    """Copy the pages and every file that their links reach; returns the links that lead to no file of the checkout."""
    listed = (page.removeprefix(f"{OUTSIDE}/") for pages in PARTS.values() for page in pages if OUTSIDE in page)
    files = [*sorted(DOCS.rglob("*.md")), DOCS / "site.css", *(ROOT / page for page in listed)]
    broken = []

    def relink(page: Path, match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = Path(os.path.normpath(page.parent / match["path"]))
        if not (target.is_file() and target.is_relative_to(ROOT)):
            broken.append(f"{page.relative_to(ROOT)}: the link to {match['path']} leads to no file")
            return match[0]
        if target not in files:
            files.append(target)
        return os.path.relpath(_place(target), _place(page).parent)

    for file in files:  # it grows
        (copy := folder / _place(file)).parent.mkdir(parents=True, exist_ok=True)
        if file.suffix == ".md":
            text = _LINK.sub(partial(relink, file), file.read_text(encoding="utf-8"))
            copy.write_text(for_python_markdown(text), encoding="utf-8")
        else:
            shutil.copyfile(file, copy)
    return broken


def _place(file: Path) -> Path:
    """Where a file lies in the site, which leaves out names that begin with a dot."""
    place = file.relative_to(DOCS) if file.is_relative_to(DOCS) else Path(OUTSIDE, file.relative_to(ROOT))
    place = Path(*(part.lstrip(".") for part in place.parts))
    return place if place.suffix in _SHOWN else place.with_name(f"{place.name}.txt")


def for_python_markdown(text: str) -> str:
    """GitHub's Markdown in the generator's dialect, which differs in lists and tables.

    There the content of a list's item is indented by four spaces, a list follows an empty line, and code in a table
    needs no backslash before a bar.
    """
    lines = text.splitlines()
    begins = set()
    for token in reversed(MarkdownIt("commonmark").enable("table").parse(text)):  # inner blocks first
        first, end = token.map or (0, 0)
        if token.type == "list_item_open" and (marker := re.match(r" *([-*+]|\d+\.) ", lines[first])):
            more = " " * (3 - len(marker[1]))
            lines[first + 1 : end] = [line and more + line for line in lines[first + 1 : end]]
            if any(not line or line.lstrip().startswith("```") for line in lines[first : end - 1]):
                begins.add(end)
        elif token.type == "tr_open":
            lines[first] = re.sub(r"`[^`]*`", lambda code: code[0].replace(r"\|", "|"), lines[first])
        elif token.type in {"bullet_list_open", "ordered_list_open", "table_open"} and not token.level:
            begins.add(first)
    return "".join(f"\n{line}\n" if number in begins else f"{line}\n" for number, line in enumerate(lines))


if __name__ == "__main__":
    sys.exit(main())
