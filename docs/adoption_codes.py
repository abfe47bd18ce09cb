"""Generates docs/adopt-codes.md from haop/model/catalogue/adoption.toml and haop/steps/adoption/service_keys.py.

Run it after a change there: .venv/bin/python docs/adoption_codes.py
"""

import sys
from pathlib import Path

from haop.model import catalogue
from haop.model.catalogue.explanations import ADOPTION_PAGE, note_text
from haop.steps.adoption.service_keys import KEYS, KeyHandling

PAGE = Path(__file__).with_name(ADOPTION_PAGE)

HEAD = """\
# Codes of haop adopt

<!-- Written by docs/adoption_codes.py. Do not edit: change haop/model/catalogue/adoption.toml, then run it again. -->

[haop adopt](adopt.md) turns an existing PostgreSQL container into a cluster. This page lists every code in its plan and
its `--json` output. `haop explain CODE` also says what to do about a refusal.

## Reasons for refusal"""
REFUSALS = {
    None: "The exit code is 2, and nothing has changed. haop lists all reasons at once, each with a hint.",
    "dump": "These apply only to [14 and older](adopt.md#postgresql-14-and-older):",
    "in-place": "These apply only to a service that is adopted in place:",
}
NOTES = {
    True: "No note stops the adoption. These concern a risk to your data or to their access, and are in every plan:",
    False: "`--dry-run`, `-v` and `--json` show all notes in full, and add these:",
}
FATES = (
    "The nodes get the key, and a later edit after `haop up --carry-edits`. Of `deploy` they get only the limits.",
    "The key stays with the service, which is the endpoint.",
    "The nodes do not get the key, and the plan says so. That also holds for any key that is not listed here.",
    "Some values are refused; see above.",
    "haop refuses the key.",
)
VARIABLES = """\
Of the official image's variables, haop reads `POSTGRES_USER`, `POSTGRES_PASSWORD` and `POSTGRES_DB`, also in their
`_FILE` forms. It finds the data wherever `PGDATA` has put them. `POSTGRES_INITDB_ARGS` has had its effect, which is
in the data. `POSTGRES_INITDB_WALDIR` is refused as `links`, and `POSTGRES_HOST_AUTH_METHOD=trust` as `trust`. The
variables of libpq, such as `PGUSER` and `PGTZ`, stay with the service's clients. The servers get all other
variables.

What the image declares for its server does not hold for haop's containers: they have their own health check, user,
working directory and stop signal, and haop's clients ignore the image's variables of libpq. If the service has only
the image's health check, haop's override replaces that check with `pg_isready`, because the endpoint has no data
directory."""


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    lines = [HEAD]
    for only, introduction in REFUSALS.items():
        lines += [f"\n{introduction}\n\n| code | the database |\n|---|---|"]
        refusals = (each for each in catalogue.adoption_remarks("refusals") if each.only == only)
        lines += [row(f"`{each.code}`", each.meaning) for each in refusals]
    lines += ["\n## Notes in the plan"]
    for brief, introduction in NOTES.items():
        lines += [f"\n{introduction}\n\n| code | means |\n|---|---|"]
        notes = (each for each in catalogue.adoption_remarks("notes") if bool(each.brief) is brief)
        lines += [row(f"`{each.code}`", note_text(each)) for each in notes]
    lines += ["\n## Keys of the service\n\n| what happens | keys of Compose |\n|---|---|"]
    for fate, text in zip(KeyHandling, FATES, strict=True):
        lines += [row(text, ", ".join(f"`{key}`" for key in KEYS if KEYS[key] is fate))]
    return "\n".join([*lines, f"\n{VARIABLES}\n"])


def row(*cells: str) -> str:
    return f"| {' | '.join(' '.join(cell.split()) for cell in cells)} |"


if __name__ == "__main__":
    sys.exit(main())
