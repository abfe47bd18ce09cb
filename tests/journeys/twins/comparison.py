"""Takes both twins through a history. The plain one is the oracle."""

import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.journeys.twins import actions, hosts, routines
from tests.journeys.twins.histories import History, Step
from tests.journeys.twins.twin import Twin


def compare(history: History) -> None:
    with hosts.pair(history.stack.engine) as (first, second):
        Comparison(history, Twin("plain", first, history.stack), Twin("adopted", second, history.stack)).run()


class Comparison:
    def __init__(self, history: History, plain: Twin, adopted: Twin) -> None:
        self.history, self.plain, self.adopted = history, plain, adopted

    def run(self) -> None:
        self._say(f"HAOP_TWINS={self.history}")
        with self._timed("install and adopt"):
            self._on_both(Twin.install)
            self.adopted.adopt()
            self._check("adopted")
        for number, step in enumerate(self.history.steps, 1):
            with self._timed(f"{number}. {'+'.join(step)}"):
                self._same(_take, step)
                self._check(f"step {number}")
        with self._timed("failover"):
            routines.fail_over(self.adopted)
            self._check("failover")
            self.adopted.restore_haops_folder()
            self.adopted.eventually("haop status")

    def _check(self, note: str) -> None:
        self._on_both(Twin.write, note)
        assert note in self._same(Twin.rows)
        self.adopted.await_protection()

    def _same(self, function, *arguments):
        expected, found = self._on_both(function, *arguments)
        assert found == expected, f"the plain twin has {expected}\nthe adopted one {found}"
        return found

    def _on_both(self, function, *arguments) -> list:
        """At the same time. A failure of the plain twin comes first: it is a fault of the generator."""
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda twin: function(twin, *arguments), (self.plain, self.adopted)))

    @contextmanager
    def _timed(self, title: str) -> Iterator[None]:
        begun = time.monotonic()
        self.adopted.exceptions.clear()
        try:
            yield
        except Exception as error:
            self._say(f"{time.monotonic() - begun:4.0f} s  {title}: FAILED")
            error.add_note(f"in {title} of HAOP_TWINS={self.history}\n{self.adopted.diagnosis()}")
            raise
        self._say(f"{time.monotonic() - begun:4.0f} s  {'; '.join((title, *self.adopted.exceptions))}")

    def _say(self, line: str) -> None:
        """Of a parallel run, pytest shows only the standard error at once."""
        print(f"seed {self.history.seed}: {line}", file=sys.stderr, flush=True)


def _take(twin: Twin, step: Step) -> list[str]:
    """Returns the output of the queries among the step's actions."""
    answers = []
    for name in step:
        action = actions.ACTIONS[name]
        output = twin.run(action) if isinstance(action, str) else action(twin)
        if name in actions.QUERIES:
            answers.append(output)
    return answers
