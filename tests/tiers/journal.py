"""The results of a long run, a line for each case, so that the next run can resume it."""

import json
import os
import shutil
from collections import Counter, defaultdict
from pathlib import Path

import pytest


class Journal:
    def __init__(self, path, code):
        self._path, self._code = path, code
        self._reports = defaultdict(list)

    def passed(self):
        """The cases whose last run on this code passed. A skipped case is tried again."""
        return {case for case, entry in self._last().items() if entry["outcome"] == "passed"}

    def _last(self):
        return {entry["case"]: entry for entry in entries(self._path) if entry["code"] == self._code}

    def pytest_sessionstart(self):
        """Coverage that was measured on other code counts other lines."""
        if (checkout := os.environ.get("HAOP_COVERAGE")) and not self._last():
            shutil.rmtree(Path(checkout, ".coverage"), ignore_errors=True)

    def pytest_runtest_logreport(self, report):
        self._reports[report.nodeid].append(report)
        if report.when != "teardown":
            return
        reports = self._reports.pop(report.nodeid)
        outcomes = {each.outcome for each in reports}
        entry = {
            "case": report.nodeid,
            "code": self._code,
            "quick": "quick" in report.keywords,
            "outcome": next(outcome for outcome in ("failed", "skipped", "passed") if outcome in outcomes),
            "seconds": {each.when: round(each.duration, 2) for each in reports},
        }
        with self._path.open("a") as file:
            file.write(json.dumps(entry) + "\n")

    def pytest_sessionfinish(self, session, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.passed() and not session.config.option.markexpr:
            print(f"\nnothing is left to run on this code; to begin again, delete {self._path}")
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        counts = Counter(entry["outcome"] for entry in self._last().values())
        outcomes = ", ".join(f"{outcome} {count}" for outcome, count in sorted(counts.items()))
        terminalreporter.write_line(f"all runs on this code: {outcomes or 'no case'}")


def entries(path):
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
