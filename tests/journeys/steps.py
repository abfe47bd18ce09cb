"""The steps that stories share."""

from tests.journeys.check import Expected
from tests.journeys.journey import Journey

ADOPTED = Expected(backups=False, alerts=False, status=0, findings=set())
PROTECTED = Expected(backups=True, alerts=True, status=0, findings=set())


def adopt(journey: Journey) -> None:
    with journey.step("adoption", then=ADOPTED):
        journey.machine.run(f"haop adopt db --yes --no-backup --first-port {journey.first_port}")


def turn_on_backups_and_alerts(journey: Journey) -> None:
    machine, config, env = journey.machine, f"{journey.cluster}/haop.toml", f"{journey.cluster}/.env"
    with journey.step("set-up of backups and alerts", then=PROTECTED):
        keys = f'repository = "{journey.check.repository}"\naccept_same_disk = true\nfiles = false\n#'
        machine.replace(config, "enabled = false", keys)
        machine.append(config, "[notify]")
        machine.append(env, f'NOTIFY_URLS="{journey.check.receiver.url}"')
        machine.run("haop up")
        machine.run("haop backup")


def fail_over(journey: Journey) -> None:
    with journey.step("failover", then=PROTECTED):
        journey.machine.run(f"docker kill {journey.cluster}-db1-1")
        journey.await_message("db2 is the primary now")
    assert journey.primary() == "db2"


def back_up(journey: Journey) -> None:
    """The check proves only the stream of WAL. A base backup logs in anew, to another primary, with new passwords."""
    with journey.step("backup", then=PROTECTED):
        journey.machine.run("haop backup")
