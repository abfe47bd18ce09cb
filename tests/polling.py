"""Waits whose probe is a whole command of haop."""

import time

from haop.system.waiting import wait_until

_LONGEST_PAUSE = 4


def poll(probe, *, deadline, waiting_for):
    """Like `wait_until`, but the pause grows with the wait: a probe takes the CPU from what the test waits for."""
    begun = time.monotonic()

    def paced():
        if not (answer := probe()):
            time.sleep(min((time.monotonic() - begun) / 6, _LONGEST_PAUSE))
        return answer

    return wait_until(paced, deadline=deadline, pause=0.3, waiting_for=waiting_for)
