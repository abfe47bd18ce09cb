"""Threads that write through an application and record which writes were acknowledged."""

import itertools
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field

from haop.system.waiting import wait_until
from tests.applications.clients import FAILURES

WRITERS = 2


@dataclass
class Writes:
    """The results of one writer."""

    acknowledged: list = field(default_factory=list)
    failures: list = field(default_factory=list)


@contextmanager
def writing(client, occasion, acknowledged, pause=0.05):
    """Write during the block; require acknowledged writes before and after it.

    Acknowledged texts are added to `acknowledged`. No request may time out.
    """
    writers, stop = [Writes() for _ in range(WRITERS)], threading.Event()
    with ThreadPoolExecutor(WRITERS) as pool:
        jobs = [
            pool.submit(_write, client, f"During the {occasion} {n}", writes, stop, pause)
            for n, writes in enumerate(writers)
        ]
        try:
            _await_more(writers, f"writes before the {occasion}")
            yield writers
            _await_more(writers, f"writes after the {occasion}")
        finally:
            stop.set()
            failures = [failure for writes in writers for failure in writes.failures]
            count = sum(len(writes.acknowledged) for writes in writers)
            print(f"{occasion}: {count} acknowledged, {len(failures)} failed", dict(Counter(map(repr, failures))))
            for job in jobs:
                job.result()
    assert not [failure for writes in writers for failure in writes.failures if isinstance(failure, TimeoutError)]
    acknowledged.update(text for writes in writers for text in writes.acknowledged)


def _write(client, prefix, writes, stop, pause):
    for number in itertools.count():
        text = f"{prefix} {number}"
        try:
            client.write(text)
        except FAILURES as failure:
            writes.failures.append(failure)
        else:
            writes.acknowledged.append(text)
        if stop.wait(pause):
            return


def _await_more(writers, what):
    """Wait for three more writes of each writer: the first may have been sent earlier."""
    before = [len(writes.acknowledged) for writes in writers]
    wait_until(
        lambda: all(len(writes.acknowledged) >= count + 3 for writes, count in zip(writers, before, strict=True)),
        deadline=90,
        pause=0.05,
        waiting_for=what,
    )
