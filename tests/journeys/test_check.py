"""The check holds after a change of all passwords, and it can fail: each fault breaks its own promise."""

import re
from dataclasses import replace

import pytest

from tests.conftest import require_compose
from tests.journeys.check import Broken
from tests.journeys.journey import COMPOSE_FILE, with_miniflux
from tests.journeys.steps import PROTECTED, adopt, back_up, fail_over, turn_on_backups_and_alerts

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
def test_check_holds_with_new_passwords_and_fails_for_each_broken_promise(folder):
    require_compose()
    with with_miniflux(folder) as journey:
        adopt(journey)
        turn_on_backups_and_alerts(journey)
        change_passwords(journey)
        fail_over(journey)
        back_up(journey)
        break_each_promise(journey)


def change_passwords(journey):
    machine, env = journey.machine, f"{journey.cluster}/.env"
    with journey.step("change of passwords", then=PROTECTED):
        for key, old in re.findall(r"(?m)^(\w+_PASSWORD)=(.*)", machine.read(env)):
            machine.replace(env, f"{key}={old}", f"{key}=new-{key.lower()}")
        machine.run("haop up")
        machine.replace(COMPOSE_FILE, "miniflux:of-the-database@", "miniflux:new-database_password@")
        machine.run("docker compose up --detach")
    with_old = machine.attempt("docker compose exec -T db psql postgres://miniflux:of-the-database@db -c ''")
    assert "password authentication failed" in with_old.stderr


def break_each_promise(journey):
    impatient = replace(journey.check, seconds=3)
    for fault, message in FAULTS.items():
        journey.machine.run(line := fault.format(cluster=journey.cluster))
        with pytest.raises(Broken, match=message) as broken:
            impatient(PROTECTED)
        print(f"{line}: {broken.value}")
