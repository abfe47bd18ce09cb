"""The machine's guard: it takes the snapshots of the stacks without a project, keeps the index, and lets stacks join.

Each piece of work has a thread of its own, so a stack that hangs stops no other. The records have all that decides.
"""

import logging
import os
import platform
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

from haop.backup import queue
from haop.backup.files import changes, schedule, starts
from haop.backup.files.manifest import outermost
from haop.backup.files.records import SELECTION
from haop.backup.files.retention import DAY
from haop.backup.files.task import Task, mount_exists
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.machine import discovery, drill_schedule, file_stack, findings, guard_container, home, index, members, on_host
from haop.machine.discovery import Engine, FoundStack
from haop.machine.file_stack import FileStack
from haop.machine.records import HOME, INDEXED, INSTALLATION, Indexed, Machine, Obstacle, Step
from haop.model.finding import Finding
from haop.model.hint import in_folder
from haop.monitoring import delivery, delivery_process
from haop.monitoring.notifier import Notifier, start_supervised
from haop.monitoring.observation import Observation
from haop.system import programs
from haop.system.clock import SYSTEM_CLOCK, scaled
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
_ROUND_SECONDS, _RETRY_SECONDS = 30.0, 300.0
_SETTLING_SECONDS = 3600.0  # For so long a new stack has to run, and a gone one has to be without containers.
_STALLED_SECONDS = 300.0
_LOOK_SECONDS = 140.0  # With the pause of a round, that is sooner than a stack looks by itself.
_FEW_FILES = 50_000


class Guard:
    """What the guard remembers between two rounds. A restart only delays what depends on it."""

    def __init__(self) -> None:
        self._threads: dict[str, threading.Thread] = {}
        self._running_since: dict[str, float] = {}  # by the project of a stack that is no member
        self._absent_since: dict[str, float] = {}  # by the name of a member
        self._seen: Observation | str = Observation(machine=platform.node(), has_database=False)
        self._seen_at = self._looked_at = time.monotonic()

    def run_round(self) -> None:
        """Follow the engine, start the work that is due, and keep the findings for the notifier."""
        try:
            machine, engine = self._follow()
            self._start_work(machine, engine)
            # The gaps that such a command is closing are no news, and neither is their end.
            is_settled = home.running_command(HOME) not in {"protect", "restore"}
            problems = [*findings.of_machine(machine, engine, time.time())] if is_settled else []
            problems += [problem for stack in file_stack.all_of(machine) for problem in _findings_of(stack, engine)]
            self._seen = Observation(
                machine=platform.node(), findings=tuple(problems), complete=is_settled, has_database=False
            )
        except (HaopError, OSError) as error:
            _LOG.warning("the machine was not examined: %s", error)
            self._seen = str(error)
        self._seen_at = time.monotonic()

    def observation(self) -> Observation:
        """Return the findings of the last round. Raises `HaopError` if it has failed, or is long past."""
        if time.monotonic() - self._seen_at > _STALLED_SECONDS:
            raise HaopError("Docker or a disk does not answer")
        if isinstance(self._seen, str):
            raise HaopError(self._seen)
        return self._seen

    def _follow(self) -> tuple[Machine, Engine]:
        machine, now = home.require(), time.monotonic()
        engine = discovery.discover(machine)
        missing = (m.name for m in machine.active if m.project not in engine.stacks and m.step is not Step.CLUSTER)
        self._absent_since = {name: self._absent_since.get(name, now) for name in missing}
        absent = [name for name, since in self._absent_since.items() if now - since > scaled(_SETTLING_SECONDS)]
        if not home.running_command(HOME):  # A command may have written only a part of a stack's project.
            machine = home.update(
                lambda present: (
                    members.followed(present, engine, time.time(), absent) if present == machine else present
                )
            )
        new = (
            name
            for name in members.unprotected(machine, engine)
            if name not in engine.stacks or engine.stacks[name].runs
        )
        self._running_since = {name: self._running_since.get(name, now) for name in new}
        return machine, engine

    def _start_work(self, machine: Machine, engine: Engine) -> None:
        for member in machine.members.values():
            stack = FileStack(machine, member)
            if member.step is Step.FILES and not member.is_awaited and SELECTION.exists(member.records):
                self._start(f"the snapshots of {member.name}", partial(_keep, stack, engine.stacks.get(member.project)))
        if time.monotonic() - self._looked_at > _LOOK_SECONDS:
            self._looked_at = time.monotonic()
            self._start("the look for changed files", partial(_look_at_all, machine))
        if home.running_command(HOME):
            return
        indexed = INDEXED.read(HOME) or Indexed()
        pause = scaled(_RETRY_SECONDS) if indexed.problem else DAY if indexed.digest == index.digest(machine) else 0
        if machine.store and not 0 <= time.time() - indexed.at < pause:
            self._start("the index", partial(index.publish, in_container=False))
        if indexed.is_superseded:
            return
        if project := self._next_to_join(machine, engine):
            self._start("a new stack", partial(_join, project, machine))
        if due := next(filter(drill_schedule.is_due, file_stack.all_of(machine)), None):
            self._start("the offsite drill", partial(_drill, due))

    def _next_to_join(self, machine: Machine, engine: Engine) -> str | None:
        for project, since in self._running_since.items():
            obstacle = findings.obstacle_of(project, machine, engine)
            may_try = not obstacle or (obstacle.at and time.time() - obstacle.at > scaled(DAY))
            if may_try and time.monotonic() - since > scaled(_SETTLING_SECONDS):
                return project
        return None

    def _start(self, subject: str, work: Callable[[], object]) -> None:
        def run() -> None:
            with tolerated(f"{subject} failed", HaopError, OSError):
                work()

        if not (subject in self._threads and self._threads[subject].is_alive()):
            self._threads[subject] = threading.Thread(target=run, name=subject, daemon=True)
            self._threads[subject].start()


def _findings_of(stack: FileStack, engine: Engine) -> list[Finding]:
    member, found = stack.member, engine.stacks.get(stack.member.project)
    if home.running_command(HOME) and not stack.status.read().snapshot_at:  # That command takes the first snapshot.
        return []
    return [
        replace(
            problem,
            node=member.name,
            message=f"{member.name}: {problem.message}",
            hint=in_folder(problem.hint or "haop status", member.command_folder),
        )
        for problem in stack.findings(found.containers if found else ())
    ]


def _keep(stack: FileStack, found: FoundStack | None) -> None:
    """Run a stack's due jobs. The last snapshot of a stack that is being deleted must be one with all its mounts."""
    if home.running_command(stack.records) == "protect":  # That command prepares or takes the first snapshot.
        return
    task = stack.task()
    if stack.member.gone_at:
        if not 0 <= time.time() - task.status.read().pruned_at < DAY:
            task.status.update(lambda status: replace(status, pruned_at=time.time()))  # A failure waits for a day too.
            task.prune((), lambda _progress: None)
    elif found or _has_all_mounts(task):
        is_compose = found and not found.project.startswith("/")  # Any other container lacks the labels of a service.
        schedule.run_due_jobs(task, (), found.containers[::-1] if found and is_compose else ())


def _look_at_all(machine: Machine) -> None:
    """Spare each unchanged stack the container of its own look. A large stack would delay the others."""
    began, statuses = time.time(), ((stack, stack.status.read()) for stack in file_stack.all_of(machine))
    small = [(stack, status.watch) for stack, status in statuses if status.watch and status.files <= _FEW_FILES]
    watched = [(stack.task().stack, watch) for stack, watch in small]
    for place in changes.unchanged(watched, guard_container.jobs_of(machine)) if len(small) > 1 else ():
        small[place][0].status.update(lambda status: replace(status, looked_at=max(status.looked_at, began)))


def _has_all_mounts(task: Task) -> bool:
    docker = Docker()
    with closing(docker.client):
        mounts, image = outermost(task.latest(task.status.read()).manifest.mounts), task.repository.image(docker)
        return all(mount_exists(docker, image, mount) for mount in mounts)


def _join(project: str, machine: Machine) -> None:
    docker, installation = Docker(), INSTALLATION.read(HOME)
    try:
        if not installation:
            raise HaopError("the guard does not know the path of the command haop")  # noqa: TRY301 - it is recorded below
        with closing(docker.client):
            image = guard_container.jobs_of(machine).image(docker)
        on_host.join(project, installation, image)
    except HaopError as error:
        obstacle = Obstacle(f"it could not join by itself: {error.message}", "haop protect --all", time.time())
        home.update(lambda present: replace(present, obstacles={**present.obstacles, project: obstacle}))


def _drill(stack: FileStack) -> None:
    """The drill has its own process, which returns its memory. One without a verdict is not repeated at once."""
    with queue.turn() as is_free:
        if not is_free:
            return
    argv = ("nice", "-n", "19", sys.executable, "-P", "-m", "haop.machine.drill", stack.member.name)
    try:
        programs.watch(argv, _LOG.warning, environment=os.environ)
    finally:
        if drill_schedule.is_due(stack):
            time.sleep(scaled(_RETRY_SECONDS))


def _record_starts(until: threading.Event) -> None:
    for event in starts.events(until):
        with suppress(HaopError):  # The rounds report a Docker that does not answer, and a damaged record.
            for stack in file_stack.all_of(home.require()):
                if event["Actor"]["Attributes"].get("com.docker.compose.project") == stack.member.project:
                    starts.record(event, stack.task().stack, stack.records)


def main() -> None:
    logging.basicConfig(format="%(asctime)s %(levelname)s: %(message)s")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    machine, guard, never = home.require(), Guard(), threading.Event()
    recipients = delivery_process.recipients(machine.alerts.split()) if machine.alerts else []
    notifier = Notifier(platform.node(), recipients, HOME / "notifier.json", SYSTEM_CLOCK.now(), fails_over=False)

    def can_alert() -> bool:
        is_superseded = (INDEXED.read_if_intact(HOME) or Indexed()).is_superseded  # It would hide production's silence.
        return not is_superseded and (notifier.can_alert() or not recipients)

    if recipients:
        start_supervised(partial(notifier.run, guard.observation, never))
    start_supervised(partial(delivery.send_heartbeats, machine.heartbeat, can_alert))
    start_supervised(partial(_record_starts, never))
    while True:
        guard.run_round()
        time.sleep(scaled(_ROUND_SECONDS))


if __name__ == "__main__":
    main()
