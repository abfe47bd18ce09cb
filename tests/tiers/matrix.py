"""Which cases `make matrix` runs: each test once, and again only where the code differs. `make soak` has the rest."""

import re
from collections import defaultdict

from tests.tiers.versions import NEWEST

_RUNTIMES = ("local", "compose", "hosts")  # the cheapest first


def cases(items):
    """The items of the matrix, without regard to the tiers of CI."""
    runtimes = defaultdict(set)
    for item in items:
        runtimes[_variant(item)].add(parameters(item).get("runtime"))
    return {item for item in items if _is_wanted(item, runtimes[_variant(item)])}


def parameters(item):
    return item.callspec.params if hasattr(item, "callspec") else {}


def _variant(item):
    """What the cases have in common that differ only in their runtime."""
    function, _, rest = item.nodeid.partition("[")
    return function, tuple(word for word in rest.removesuffix("]").split("-") if word not in _RUNTIMES)


def _is_wanted(item, runtimes):
    given = parameters(item)
    if item.get_closest_marker("soak_only") or given.get("repetition"):
        return False
    if any(not marker.args or given.get("runtime") in marker.args for marker in item.iter_markers("slow")):
        return False
    if not all(_matches(marker, item) for marker in item.iter_markers("sampled")):
        return False
    first = next((runtime for runtime in _RUNTIMES if runtime in runtimes), None)
    further = {given.get("runtime"), given.get("major")} - {first, NEWEST, None}
    if not further:
        return True
    # A further runtime and a further version together need a marker that names both.
    return any(further <= set(marker.args) and _matches(marker, item) for marker in item.iter_markers("differs"))


def _matches(marker, item):
    return re.search(marker.kwargs.get("cases", ""), item.nodeid.partition("[")[2])
