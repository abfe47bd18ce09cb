"""The results of a long run, a line for each case, so that the next run can resume it."""

import json
from collections import defaultdict

import pytest


class Journal:
    def __init__(self, path, code):
        self._path, self._code = path, code
        self._reports = defaultdict(list)

    def passed(self):
        """The cases whose last run on this code passed. A skipped case is tried again."""
        last = {entry["case"]: entry["outcome"] for entry in entries(self._path) if entry["code"] == self._code}
        return {case for case, outcome in last.items() if outcome == "passed"}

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
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.passed():
            print(f"\nnothing is left to run on this code; to begin again, delete {self._path}")
            session.exitstatus = pytest.ExitCode.OK


def entries(path):
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
