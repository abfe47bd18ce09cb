"""The check can fail: each fault breaks its own promise."""

from dataclasses import replace

import pytest

from tests.conftest import require_compose
from tests.journeys.check import Broken
from tests.journeys.journey import with_miniflux
from tests.journeys.steps import PROTECTED, adopt, turn_on_backups_and_alerts

# The check names the first broken promise. The faults break them from the last to the first, so none needs a repair.
FAULTS = {
    "haop guard pause": "^haop status disagrees: .*guard-paused",
    # The receiver still gets the test message: the command sends it by itself.
    "haop guard stop": "(?s)^an alert would not arrive: .*a test.*the guard is not running",
    "docker kill {cluster}-backup-1": "^backups do not go on",
    """haop psql -- -c "DELETE FROM categories WHERE title = 'Before haop 7'" """: (
        r"^1 of \d+ acknowledged writes are lost: \['Before haop 7'\]"
    ),
    "docker compose stop db": "^the application cannot write",
}


@pytest.mark.timeout(900)
def test_check_fails_for_each_broken_promise(folder):
    require_compose()
    with with_miniflux(folder) as journey:
        adopt(journey)
        turn_on_backups_and_alerts(journey)
        break_each_promise(journey)


def break_each_promise(journey):
    impatient = replace(journey.check, seconds=3)
    for fault, message in FAULTS.items():
        journey.machine.run(line := fault.format(cluster=journey.cluster))
        with pytest.raises(Broken, match=message) as broken:
            impatient(PROTECTED)
        print(f"{line}: {broken.value}")
