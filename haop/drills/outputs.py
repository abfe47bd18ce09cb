"""The files of a drill: its page in the project's state, and those that --output asks for."""

import os
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryFile

from haop.core.project import Project
from haop.drills import export, ledger
from haop.drills.ledger import Ledger
from haop.drills.page import page_of, suite_page
from haop.drills.records import DRILL_LEDGER, DRILL_PAGE
from haop.drills.report import Report
from haop.drills.series import Suite
from haop.errors import HaopError, Refused

_HTML = ".html"


def check(files: Sequence[Path] | None) -> None:
    """Refuse output files that cannot be written, before any fault is injected.

    Raises:
        Refused: the suffix names no format, or the folder does not exist.
    """
    for file in files or ():
        if file.suffix not in {_HTML, *export.WRITERS}:
            raise Refused(f"cannot write {file}: unknown format", hint="end the name with .html, .md or .xml")
        target = Path(os.path.realpath(file))  # it may be a link
        if not target.parent.is_dir():
            raise Refused(f"cannot write {file}: folder {target.parent} does not exist")
        if target.is_dir() or not os.access(target if target.exists() else target.parent, os.W_OK):
            raise Refused(f"cannot write {file}: permission denied, or it is a folder")


def prepare_folder(project: Project) -> None:
    """Create the folder of the reports, before any fault is injected.

    Raises:
        Refused: the folder cannot be created, or is not writable.
    """
    folder = project.drills
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with TemporaryFile(dir=folder):
            pass
    except OSError as error:
        raise Refused(f"cannot write reports to {folder}: {error.strerror}") from error


def write(project: Project, suite: Suite, files: Sequence[Path] | None) -> Path | None:
    """Write the page of a single run or of a suite into the project's state, and the files that were asked for.

    Returns:
        The path of the HTML report; None if no run completed.

    Raises:
        HaopError: a file cannot be written.
    """
    page = None
    if suite.reports:
        page = page_of(project, min(report.id for report in suite.reports))
        if not isinstance(suite.subject, Report):
            record = DRILL_PAGE.named(f"{page.stem}-suite")
            record.write(project, suite_page(suite, lambda report: _ledger(project, report)))
            page = record.path(project)
    for file in files or ():
        try:
            if file.suffix != _HTML:
                file.write_text(export.WRITERS[file.suffix](suite), encoding="utf-8")
            elif page:
                file.write_bytes(page.read_bytes())
        except OSError as error:
            raise HaopError(f"cannot write {file}: {error.strerror}", hint="the reports are in .haop/drills") from error
    return page


def _ledger(project: Project, report: Report) -> Ledger | None:
    path = DRILL_LEDGER.named(report.id).path(project)
    return ledger.load(path) if path.exists() else None
