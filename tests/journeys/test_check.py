"""The check can fail: each fault breaks its own promise, and the check passes again after the repair."""

from dataclasses import replace

import pytest

from tests.conftest import require_compose
from tests.journeys.check import Broken
from tests.journeys.journey import with_miniflux
from tests.journeys.steps import PROTECTED, adopt, turn_on_backups_and_alerts

SQL = "haop psql -- -c"
# The fault, its repair, and the message.
FAULTS = (
    (
        f"""{SQL} "DELETE FROM categories WHERE title = 'Before haop 7'" """,
        f"""{SQL} "INSERT INTO categories (user_id, title) VALUES (1, 'Before haop 7')" """,
        r"^1 of \d+ acknowledged writes are lost: \['Before haop 7'\]",
    ),
    # The guard would start an endpoint that was killed.
    ("docker compose stop db", "docker compose start db", "^the application cannot write"),
    ("docker kill {cluster}-backup-1", "haop up", "^backups do not go on"),
    # The receiver still gets the test message: the command sends it by itself.
    ("haop guard stop", "haop up", "(?s)^an alert would not arrive: .*a test.*the guard is not running"),
    ("haop guard pause", "haop guard resume", "^haop status disagrees: .*guard-paused"),
)


@pytest.mark.timeout(900)
def test_check_fails_for_each_broken_promise(folder):
    require_compose()
    with with_miniflux(folder) as journey:
        adopt(journey)
        turn_on_backups_and_alerts(journey)
        break_each_promise(journey)


def break_each_promise(journey):
    impatient = replace(journey.check, seconds=3)
    for fault, repair, message in FAULTS:
        journey.machine.run(line := fault.format(cluster=journey.cluster))
        with pytest.raises(Broken, match=message) as broken:
            impatient(PROTECTED)
        print(f"{line}: {broken.value}")
        journey.machine.run(repair)
        journey.check(PROTECTED)
