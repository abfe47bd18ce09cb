"""Cases that run one after the other in one process, because they share clusters."""

import re


def group(case):
    """The module with its runtime.

    >>> group("tests/cli/test_lock.py::test_a"), group("tests/drills/test_a.py::test_b[compose-kill-pg18]")
    ('tests/cli/test_lock.py', 'tests/drills/test_a.py compose')
    """
    module, _, name = case.partition("::")
    runtime = re.search(r"[-\[](local|compose|hosts)[-\]]", name)
    return f"{module} {runtime[1]}" if runtime else module
