"""Records which text of each English page its Spanish translation follows, in docs/es/sources.json.

The pages of Start, Tasks and Emergencies have a translation.

After you have updated one: .venv/bin/python docs/translations.py docs/es/PAGE.md
For a new one, name its English page from docs/: .venv/bin/python docs/translations.py docs/es/PAGE.md=english.md
"""

import hashlib
import json
import sys
from pathlib import Path

DOCS = Path(__file__).parent
SOURCES = DOCS / "es" / "sources.json"


def main(pages: list[str]) -> int | str:
    """Record these translations as current, and forget those that were deleted."""
    sources = json.loads(SOURCES.read_text(encoding="utf-8"))
    if not pages:
        return f"name the translations that you have updated, of: {', '.join(sources)}"
    for page in pages:
        path, _, english = page.partition("=")
        name = Path(path).name
        english = english or sources.get(name, {}).get("english", "")
        if not ((SOURCES.parent / name).is_file() and (DOCS / english).is_file()):
            return f"{page}: expected a page of docs/es; a new one with its English page, as PAGE.md=english.md"
        sources[name] = {"english": english, "sha256": digest((DOCS / english).read_text(encoding="utf-8"))}
    kept = {name: sources[name] for name in sorted(sources) if (SOURCES.parent / name).exists()}
    SOURCES.write_text(json.dumps(kept, indent=2) + "\n", encoding="utf-8")
    return 0


def digest(text: str) -> str:
    """A hash of a page's words that ignores line breaks."""
    return hashlib.sha256(" ".join(text.split()).encode()).hexdigest()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
