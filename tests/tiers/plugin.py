"""The options `--tier` and `--resume` of pytest. Markers alone decide the tier of a test."""

import os
from pathlib import Path

import pytest

from tests.tiers import durations, history, leftovers, matrix, slicing
from tests.tiers.groups import module
from tests.tiers.journal import Journal
from tests.tiers.versions import NEWEST

# The argument of the marker `core`, and the value of the fixture `runtime` that goes with it.
CORE = {
    "local": "local",
    "compose": "compose",
    "patroni": "hosts",
    "three-hosts": "hosts",
    "user": "local",
    "other-user": "local",
}
TIERS = ("quick", *CORE, "slice", "matrix", "soak")


def pytest_addoption(parser):
    parser.addoption("--tier", action="append", choices=TIERS, help="only the tests of this tier; may be repeated")
    parser.addoption("--resume", type=Path, metavar="FILE", help="record results there; skip what passed on this code")


def pytest_configure(config):
    if config.option.resume and not hasattr(config, "workerinput"):
        config.pluginmanager.register(journal(config))
        if {"matrix", "soak"} & set(config.option.tier or ()):
            leftovers.remove_all()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    from tests.tiers.scheduler import Groups  # needs pytest-xdist

    return Groups(config, log)


def journal(config):
    return Journal(config.option.resume, history.fingerprint(config.rootpath))


def pytest_itemcollected(item):
    if item.nodeid.startswith("tests/unit/") or isinstance(item, pytest.DoctestItem):
        item.add_marker("quick")


@pytest.hookimpl(tryfirst=True)  # before -k and -m, which must not change what the slice is
def pytest_collection_modifyitems(config, items):
    chosen = [item for item in items if os.environ.get("HAOP_SOAK") or not item.get_closest_marker("soak_only")]
    if wanted := set(config.option.tier or ()):
        chosen = in_tiers(config.rootpath, chosen, wanted)
    if config.option.resume:
        passed = journal(config).passed()
        chosen = [item for item in chosen if item.nodeid not in passed]
    kept = set(chosen)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = chosen


def in_tiers(root, items, wanted):
    in_matrix = matrix.cases(items) | {item for item in items if tiers(item)}
    found = {item for item in items if tiers(item) & wanted}
    if "slice" in wanted:
        found |= in_slice(root, [item for item in items if item in in_matrix])
    if "matrix" in wanted:
        found |= in_matrix
    if "soak" in wanted:
        found |= {item for item in items if item not in in_matrix or {"repeated", "soak"} & markers(item)}
    return [item for item in items if item in found]


def markers(item):
    return {marker.name for marker in item.iter_markers()}


def tiers(item):
    """The tiers of CI that always include this case."""
    if item.get_closest_marker("quick"):
        return {"quick"}
    given = matrix.parameters(item)
    found = set()
    for marker in item.iter_markers("core"):
        for tier in marker.args or ("local",):
            wanted = {"runtime": CORE[tier], "major": marker.kwargs.get("major", NEWEST), "repetition": 0}
            if all(given.get(name, value) == value for name, value in wanted.items()):
                found.add(tier)
    return found


def in_slice(root, items):
    rest = [item.nodeid for item in items if not tiers(item) and not item.get_closest_marker("matrix_only")]
    changed = history.changed_files(root)
    modules = slicing.affected(root, changed, set(map(module, rest)))
    chosen = slicing.choose(rest, durations.load(), changed, modules, history.commits(root))
    return {item for item in items if item.nodeid in chosen}


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item):
    """A run may be killed, and the one that resumes it does not repeat the case."""
    if "HAOP_COVERAGE" in os.environ and not item.get_closest_marker("quick"):
        import coverage

        if measuring := coverage.Coverage.current():
            measuring.save()


def pytest_collection_finish(session):
    print_slice(session.config, [item.nodeid for item in session.items])


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_node_collection_finished(node, ids):
    if node.gateway.id == "gw0":
        print_slice(node.config, ids)


def print_slice(config, cases):
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    if config.option.tier == ["slice"] and terminal and not config.option.collectonly:
        terminal.write_line("\n  ".join(("\nthe slice of this commit:", *cases)))
