"""Takes the twins through a history. The plain one is the oracle."""

import difflib
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from operator import methodcaller

from tests.journeys.twins import actions, hosts, moves
from tests.journeys.twins.histories import History, Step
from tests.journeys.twins.protected import ProtectedTwin
from tests.journeys.twins.twin import Twin

_STEPS_PER_RELEASE = 5


def compare(history: History, *sides: type[Twin]) -> None:
    """Take a plain twin, and one of each of these kinds, through the history."""
    with hosts.prepared(1 + len(sides), history.stack.engine) as made:
        Comparison(history, [side(host, history.stack) for side, host in zip((Twin, *sides), made, strict=True)]).run()


class Comparison:
    def __init__(self, history: History, twins: Sequence[Twin]) -> None:
        self.history, self.twins = history, twins
        self.plain, *self.others = twins

    def run(self) -> None:
        self._say(f"HAOP_TWINS={self.history}")
        with self._timed("install, and add haop"):
            self._on_all(Twin.install)
            self._on_all(methodcaller("add_haop"))
            self._check("with haop")
            self._search_images()
        for number, step in enumerate(self.history.steps, 1):
            if self.history.stack.releases == "yes" and number % _STEPS_PER_RELEASE == 1:
                with self._timed("new release"):
                    self._on_all(moves.deploy_release)
                    self._check(f"release before step {number}")
            with self._timed(f"{number}. {'+'.join(step)}"):
                self._same(_take, step)
                self._check(f"step {number}")
        with self._timed("disaster"):
            self._compare_dumps()
            self._on_all(methodcaller("survive_disaster", self.history.seed))
            self._check("after the disaster")
            self._compare_dumps()
            for twin in self.others:
                twin.restore_haops_folder()
                twin.eventually("haop status")
            self._search_images()

    def _search_images(self) -> None:
        if self.history.stack.copies_folder == "yes":
            for twin in self.others:
                twin.require_image_without_secrets()

    def _check(self, note: str) -> None:
        self._on_all(Twin.write, note)
        assert note in self._same(Twin.rows)
        for twin in self.others:
            twin.await_protection()

    def _compare_dumps(self) -> None:
        for twin in self.others:
            if isinstance(twin, ProtectedTwin):
                _assert_same(self.plain.dump(), twin.dump(), twin)

    def _same(self, function, *arguments) -> list[str]:
        expected, *results = self._on_all(function, *arguments)
        for twin, found in zip(self.others, results, strict=True):
            _assert_same(expected, found, twin)
        return expected

    def _on_all(self, function, *arguments) -> list:
        """Call a function on all twins at once. The plain twin's failure comes first: it is the generator's fault."""
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda twin: function(twin, *arguments), self.twins))

    @contextmanager
    def _timed(self, title: str) -> Iterator[None]:
        begun = time.monotonic()
        for twin in self.others:
            twin.exceptions.clear()
        try:
            yield
        except Exception as error:
            self._say(f"{time.monotonic() - begun:4.0f} s  {title}: FAILED")
            error.add_note(f"in {title} of HAOP_TWINS={self.history}")
            for twin in self.others:
                error.add_note(f"the {twin.name} twin:\n{twin.diagnosis()}")
            raise
        exceptions = (f"{twin.name}: {', '.join(twin.exceptions)}" for twin in self.others if twin.exceptions)
        self._say(f"{time.monotonic() - begun:4.0f} s  {'; '.join((title, *exceptions))}")

    def _say(self, line: str) -> None:
        """Of a parallel run, pytest shows only the standard error at once."""
        print(f"seed {self.history.seed}: {line}", file=sys.stderr, flush=True)


def _assert_same(expected: list[str], found: list[str], twin: Twin) -> None:
    assert found == expected, "\n".join(difflib.unified_diff(expected, found, "plain", twin.name, lineterm=""))


def _take(twin: Twin, step: Step) -> list[str]:
    """Returns the output of the queries among the step's actions."""
    answers = []
    for name in step:
        action = actions.ACTIONS[name]
        output = twin.run(action) if isinstance(action, str) else action(twin)
        if name in actions.QUERIES | actions.CONTAINER_ACTIONS:
            answers.append(f"{name}: {output}")
    return answers
