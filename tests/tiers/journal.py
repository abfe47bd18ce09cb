"""The results of a long run, each with its commit, so that the next run goes on with what has not passed."""

import json
import re
from collections import Counter, defaultdict
from contextlib import suppress

import pytest

from tests import checkout

_NOT_RUN = "not run"


class Journal:
    """A pytest plugin. In a parallel run the workers choose the cases, and the main process records the results."""

    def __init__(self, config):
        self._path = config.option.resume
        self._is_worker = hasattr(config, "workerinput")
        described = checkout.git_text("describe", "--always", "--dirty", "--exclude=*", root=config.rootpath)
        self._commit = described.strip() or "an unknown commit"
        self._reports = defaultdict(list)
        self._collected = []
        if not self._is_worker and self._path.exists() and not self._path.read_text().endswith("\n"):
            with self._path.open("a") as file:
                file.write("\n")

    def pytest_itemcollected(self, item):
        if bool(item.get_closest_marker("soak")) == (item.config.option.markexpr == "soak"):
            self._collected.append(item.nodeid)

    @pytest.hookimpl(trylast=True)  # after -k and -m
    def pytest_collection_modifyitems(self, config, items):
        if config.option.anew:
            self._append(*({"case": _case(item.nodeid), "outcome": _NOT_RUN} for item in items))
        passed = {case for case, entry in last_results(self._path).items() if entry["outcome"] == "passed"}
        config.hook.pytest_deselected(items=[item for item in items if _case(item.nodeid) in passed])
        items[:] = [item for item in items if _case(item.nodeid) not in passed]

    def pytest_runtest_logreport(self, report):
        if self._is_worker:
            return
        self._reports[report.nodeid].append(report)
        if report.when == "teardown":
            reports = self._reports.pop(report.nodeid)
            outcomes = {each.outcome for each in reports}
            outcome = next(outcome for outcome in ("failed", "skipped", "passed") if outcome in outcomes)
            seconds = round(sum(each.duration for each in reports), 2)
            self._append({"case": _case(report.nodeid), "outcome": outcome, "seconds": seconds})

    def _append(self, *entries):
        with self._path.open("a") as file:
            file.write("".join(json.dumps(entry | {"commit": self._commit}) + "\n" for entry in entries))

    def pytest_sessionfinish(self, session, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        """All runs of the cases that exist today; the main process of a parallel run does not know them."""
        if not self._collected:
            return
        results = last_results(self._path)
        counts = Counter(_describe(results.get(case, {"outcome": _NOT_RUN})) for case in self._collected)
        terminalreporter.section(f"all runs in {self._path}")
        for description, count in counts.most_common():
            terminalreporter.write_line(f"{count} {description}")


def _describe(entry):
    return _NOT_RUN if entry["outcome"] == _NOT_RUN else f"{entry['outcome']} on {entry['commit']}"


def _case(nodeid):
    """Without the name of the group, which pytest-xdist appends."""
    return re.sub(r"@[^@\]]*$", "", nodeid)


def last_results(path):
    """The last entry of each case. One that names no commit, or that a crash has cut short, is left out."""
    results = {}
    for line in path.read_text().splitlines() if path.exists() else ():
        with suppress(ValueError):
            if "commit" in (entry := json.loads(line)):
                results[entry["case"]] = entry
    return results
