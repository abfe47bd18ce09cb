"""The offsite drill of a machine, which has only its one recovery file, and that of a stack without a project."""

import sys
import time
from collections.abc import Mapping
from contextlib import closing
from functools import partial

from haop.backup import queue
from haop.backup.choice import Target
from haop.backup.files.jobs import FileRepository
from haop.backup.records import LAST_OFFSITE_DRILL
from haop.backup.store import recovery_file
from haop.backup.store.access import STORE, StoreAccess
from haop.backup.store.client import StoreClient
from haop.backup.store.last_drill import showing_scheduled_drill
from haop.clients.docker.containers import Containers
from haop.errors import HaopError, Refused
from haop.machine import children, discovery, findings, home, index, members, restore_stack
from haop.machine.children import Ended, Outcome
from haop.machine.file_stack import FileStack
from haop.machine.records import HOME, RECOVERY_FILE, Machine, Member, Step
from haop.model.hint import Hint
from haop.model.text import one_line
from haop.restore.drill import history
from haop.restore.drill.records import FRUITLESS_DOWNLOADS, Downloads, OffsiteReport
from haop.restore.drill.scratch import Halted, Needs, Scratch
from haop.restore.drill.snapshot import SnapshotCheck
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.progress import NO_PROGRESS, Progress

_UP = Hint("haop up --all", "up")


def of_machine(operator: Operator) -> list[Outcome]:
    """Read the index with the recovery file, and drill each stack that it opens. Any other stack is a failure."""
    engine = discovery.discover(home.require())
    machine = home.update(lambda present: members.followed(present, engine, time.time()))
    with operator.step("read the index with the recovery file"):
        index.publish()
        stored = read_index(machine)
    problems = findings.of_machine(machine, engine, time.time())
    outcomes = [
        Outcome(name=problem.node or "the machine", code=3, summary=problem.message, hint=problem.hint)
        for problem in problems
        if findings.is_gap(problem)
    ]
    jobs = dict[str, children.Job]()
    for member in (member for member in machine.active if member.store):
        if problem := _why_not_opened(member, stored):
            outcomes.append(Outcome(name=member.name, code=3, summary=problem, hint=_UP))
        else:
            arguments = ("drill", "restore", "--offsite")
            jobs[member.name] = children.command(member.root or str(member.records), *arguments, after=[*jobs])
    ended = children.run_all("restore each stack from the store", jobs, operator)
    return [*(_outcome(name, end) for name, end in ended.items()), *outcomes]


def read_index(machine: Machine, *, in_container: bool = True) -> Machine:
    """Return the index that the recovery file opens. Refuses a machine without a store or without that file."""
    if not machine.store:
        raise Refused("this machine has no offsite store", hint="haop protect --all --offsite s3://BUCKET/PREFIX")
    if not (variables := index.recovery_variables()):
        problem = f"the recovery file {RECOVERY_FILE.path(HOME)} is missing, or cannot be read"
        raise Refused(problem, hint="write it: " + _UP)
    if not (stored := index.read(StoreClient(StoreAccess.from_variables(variables), in_container))):
        raise HaopError(f"{variables[STORE]} has no index", hint="store it: " + _UP)
    return stored


def of_stack(stack: FileStack, progress: Progress, *, is_scheduled: bool = False) -> OffsiteReport:
    """Read the snapshot that a lost machine would get, and compare it with production. Stores the verdict."""
    member, task, began, now = stack.member, stack.task(), time.monotonic(), SYSTEM_CLOCK.now()
    if not member.store:
        raise Refused(f"{member.name} has no offsite store", hint="haop protect --all --offsite s3://BUCKET/PREFIX")
    report = OffsiteReport(
        id=f"{now:%Y%m%dT%H%M%S}Z-offsite",
        at=now.isoformat(timespec="milliseconds"),
        cluster=member.name,
        store=member.store[STORE],
        operator="the schedule" if is_scheduled else "an operator",
        restore_seconds=0,
        check_seconds=0,
    )
    docker = Containers(task.repository.cluster, member.id)
    with closing(docker.client):
        name = f"{task.repository.cluster}-{'scheduled' if is_scheduled else 'offsite'}-drill"
        scratch = Scratch(docker, name, store_network="bridge")
        try:
            repository = _repository(task.repository, member, read_index(stack.machine, in_container=not is_scheduled))
            chosen = restore_stack.choose(repository, member, Target(), progress)
            with scratch.open(Needs(purpose="disk", image=repository.image(docker))) as sandbox:
                disk = sandbox.disk()
            SnapshotCheck(report, scratch, chosen, task.status, progress).run(task, disk, is_scheduled=is_scheduled)
        except Halted as error:
            report.caveat = f"the drill has yielded, and proves nothing: {error}"
            return report
        except HaopError as error:
            report.problems += (f"the files cannot be restored: {one_line(error.message)}",)
    report.verdict, report.total_seconds = "missed" if report.problems else "passed", time.monotonic() - began
    LAST_OFFSITE_DRILL.update(stack.records, partial(history.result, report, stack.store_digest))
    FRUITLESS_DOWNLOADS.remove(stack.records)
    return report


def _repository(present: FileRepository, member: Member, stored: Machine) -> FileRepository:
    if problem := _why_not_opened(member, stored):
        raise HaopError(problem)
    variables: Mapping[str, str] = stored.members[member.name].store
    return FileRepository.in_store(present.cluster, member.id, StoreAccess.from_variables(variables).offsite, variables)


def _why_not_opened(member: Member, stored: Machine) -> str:
    entry = stored.members.get(member.name)
    if not (entry and entry.is_active and (entry.step is Step.FILES) == (member.step is Step.FILES)):
        return f"the index in the store lacks {member.name}"
    if not recovery_file.opens_same_backups(entry.store, member.store):
        return f"the index in the store names other backups than those of {member.name}"
    return ""


def _outcome(name: str, ended: Ended) -> Outcome:
    report = ended.document
    if "verdict" not in report:
        return Outcome.of(name, ended, "")
    details = [
        *report["problems"],
        *filter(None, [report["caveat"]]),
        *(f"would lack: {part}" for part in report["lacks"]),
    ]
    code = ended.code or (5 if report["method"] == "stream" else 0)  # Without a restore, nothing is proved.
    return Outcome(name=name, code=code, summary=report["verdict"], details=details)


def _run_scheduled(name: str) -> None:
    machine = home.require()
    stack = FileStack(machine, machine.members[name])
    with queue.turn() as is_free:
        if is_free:
            FRUITLESS_DOWNLOADS.update(stack.records, lambda old: Downloads(old.count + 1 if old else 1, time.time()))
            with showing_scheduled_drill(stack.records):
                report = of_stack(stack, NO_PROGRESS, is_scheduled=True)
            sys.stdout.writelines(f"the offsite drill of {name}: {problem}\n" for problem in report.problems)


if __name__ == "__main__":
    try:
        _run_scheduled(sys.argv[1])
    except HaopError as failure:
        sys.exit(failure.message)
