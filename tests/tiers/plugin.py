"""The order of the tests, and pytest's option `--resume`. Tests are chosen with pytest's own `-m`."""

import os
from itertools import chain, groupby
from pathlib import Path

import pytest

from tests.tiers import durations, leftovers
from tests.tiers.journal import Journal

_RUNTIMES = ("local", "compose", "hosts", None)
_PROCESSES = 3


def pytest_addoption(parser):
    parser.addoption("--resume", type=Path, metavar="FILE", help="record the results there, and skip what has passed")
    parser.addoption("--anew", action="store_true", help="with --resume: forget the results of the chosen tests first")


def pytest_configure(config):
    if config.option.resume:
        config.pluginmanager.register(Journal(config))
        if not hasattr(config, "workerinput"):
            leftovers.remove_all()


def pytest_itemcollected(item):
    is_pure = item.nodeid.startswith("tests/unit/") or isinstance(item, pytest.DoctestItem)
    if is_pure and not item.get_closest_marker("soak"):
        item.add_marker("quick")
    # For `--dist loadgroup`. A module shares its clusters, and two Patroni clusters at once overload two cores.
    item.add_marker(pytest.mark.xdist_group("patroni" if _runs_patroni(item) else durations.module(item.nodeid)))


def _runs_patroni(item):
    marker = item.get_closest_marker("runtimes")
    return not item.get_closest_marker("quick") and (
        _runtime(item) == "hosts" or (marker and marker.args == ("hosts",))
    )


def _runtime(item):
    return item.callspec.params.get("runtime") if hasattr(item, "callspec") else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """The longest modules come first, so that no process is left alone at the end. Each takes one runtime at a time."""
    seconds = durations.load()

    def place(item):
        module = durations.module(item.nodeid)
        return not _runs_patroni(item), -seconds.get(module, 0), module, _RUNTIMES.index(_runtime(item))

    items.sort(key=place)
    # A process with a single long case reserves the next group at once, which would then wait. So that one is short.
    groups = [[*cases] for _, cases in groupby(items, lambda item: item.get_closest_marker("xdist_group").args)]
    if len(groups) > _PROCESSES:
        groups.insert(_PROCESSES, groups.pop())
        items[:] = chain.from_iterable(groups)


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item):
    """A run may be killed, and the one that resumes it does not repeat the case."""
    if "HAOP_COVERAGE" in os.environ and not item.get_closest_marker("quick"):
        import coverage

        if measuring := coverage.Coverage.current():
            measuring.save()
