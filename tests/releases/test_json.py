"""No key of a JSON document is removed. The documents come from a real cluster."""

import pytest

from tests.releases import golden
from tests.releases.tour import json_keys
from tests.releases.versions import CURRENT

# The commands of `Tour.move`.
CHANGE_OF_PRIMARY = ("switchover", "drill failover", "drill show", "drill history", "events")


@pytest.mark.timeout(1500)
@pytest.mark.runtimes("local", "compose", ci="local")  # Compose prints keys of its own
def test_every_golden_key_is_printed(runtime):
    promised = golden.read(f"json-{runtime}")
    if runtime != "local":
        promised -= {key for key in golden.read("json-local") if key.startswith(CHANGE_OF_PRIMARY)}
    assert promised
    gone = sorted(promised - json_keys(CURRENT, runtime, changes_primary=runtime == "local"))
    assert not gone, f"Users rely on these. To add new keys: python -m tests.releases.golden --json {runtime}"


@pytest.mark.quick
def test_hosts_have_no_golden_key_of_their_own():
    assert not golden.read("json-hosts") - golden.read("json-local"), "add hosts to the runtimes of the test above"
