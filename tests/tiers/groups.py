"""Cases that run one after the other in one process, because they share clusters."""

import re


def group(case):
    """The module with its runtime.

    >>> group("tests/cli/test_lock.py::test_a"), group("tests/drills/test_a.py::test_b[compose-kill-pg18]")
    ('tests/cli/test_lock.py', 'tests/drills/test_a.py compose')
    """
    return " ".join(filter(None, (module(case), runtime(case))))


def module(case):
    return case.partition("::")[0]


def runtime(case):
    found = re.search(r"[-\[](local|compose|hosts)[-\]]", case.partition("::")[2])
    return found[1] if found else None
