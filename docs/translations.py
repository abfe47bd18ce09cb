"""Records which text of each English page its Spanish translation follows, in docs/es/sources.json.

After you have updated a translation: .venv/bin/python docs/translations.py docs/es/PAGE.md
A new translation first needs an entry there, with the name of its English page.
"""

import hashlib
import json
import sys
from pathlib import Path

DOCS = Path(__file__).parent
SOURCES = DOCS / "es" / "sources.json"


def main(pages: list[str]) -> int | str:
    """Record these translations as current."""
    sources = json.loads(SOURCES.read_text(encoding="utf-8"))
    names = {Path(page).name for page in pages}
    if not names or names - sources.keys():
        return f"name the translations that you have updated, of: {', '.join(sources)}"
    for name in names:
        sources[name]["sha256"] = digest((DOCS / sources[name]["english"]).read_text(encoding="utf-8"))
    SOURCES.write_text(json.dumps(sources, indent=2) + "\n", encoding="utf-8")
    return 0


def digest(text: str) -> str:
    """A hash of a page's words that ignores line breaks."""
    return hashlib.sha256(" ".join(text.split()).encode()).hexdigest()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
