"""The dialogue of `haop adopt`: confirms and runs an adoption, a repair or a replacement of the data, and reports."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from shlex import quote

from haop.application.adoption_record import AdoptionRecord
from haop.backup import post_restore
from haop.backup.config import archives
from haop.core.cluster import Cluster
from haop.core.operations.status import Assessment
from haop.core.project import load, location
from haop.errors import HaopError, Refused
from haop.model.finding import Severity
from haop.model.hint import Hint, with_folder
from haop.steps.adoption import adopt, afresh, repair, replaced_data, summary
from haop.steps.adoption.facts import AdoptionPlan
from haop.steps.adoption.lone_volume import MayLackCommits
from haop.system.dialogue import Operator, on_interrupt


def is_complete(plan: AdoptionPlan | AdoptionRecord) -> bool:
    """Return whether the adoption has finished, and no undo has released its volume."""
    return isinstance(plan, AdoptionRecord) and plan.done and not plan.released


def container_name(plan: AdoptionPlan | AdoptionRecord) -> str:
    """Return the name of the container that is being adopted."""
    return plan.container if isinstance(plan.container, str) else plan.container.name


def short_path(root: Path) -> str:
    """Return the path relative to the working directory if it lies below that, else unchanged."""
    return str(root.relative_to(Path.cwd()) if root.is_relative_to(Path.cwd()) else root)


def command_prefix(root: Path, plan: AdoptionPlan | AdoptionRecord | None = None) -> str:
    """Return `haop`, with -C unless the working directory leads to the project after the adoption."""
    try:
        is_found = location.find(Path.cwd()) == root
    except Refused, OSError:
        is_found = Path.cwd() == (root.parent if plan and plan.override else root)
    return "haop" if is_found else f"haop -C {quote(short_path(root))}"


@contextmanager
def folder_in_hints(haop: str) -> Iterator[None]:
    """Rewrite the commands in the hint and notes of a `HaopError` from the block, so that they name the folder.

    `haop` is the new beginning of each command, the result of `command_prefix`.
    """
    try:
        yield
    except HaopError as error:
        error.hint = error.hint and with_folder(error.hint, haop)
        error.__notes__ = [with_folder(note, haop) for note in getattr(error, "__notes__", ())]
        raise


def run(
    root: Path,
    plan: AdoptionPlan | AdoptionRecord,
    passwords: Sequence[str],
    operator: Operator,
    execute: Callable[..., Assessment],
    *,
    before_summary: Callable[[], None],
) -> Assessment:
    """Ask for confirmation, run or resume the adoption with `execute`, print its summary, and return the status.

    Raises:
        HaopError: the data are in the cluster, but the application cannot work.
    """
    question = "Stop the database, and adopt it?"
    if not isinstance(plan, AdoptionPlan) and plan.moved:
        question = f"The cluster in {root} has the data of {container_name(plan)}. Complete the adoption?"
    operator.confirm(question)
    haop = command_prefix(root, plan)
    next_steps = f"to go on, run the same command again; to remove what it has made: {haop} adopt --undo"
    if plan.was_protected:  # the container may be protected again by then, with nothing to undo
        next_steps = f"to go on, run the same command again; to see what runs: {haop} status"
    with on_interrupt(operator.remark, lambda: next_steps), folder_in_hints(haop):
        assessment = execute(root, plan, operator, passwords)
    _report(operator, assessment, "the data are in the cluster", f"; to go back: {haop} adopt --undo", haop)
    before_summary()
    if archives((project := load(root)).spec.sidecars):  # Until the first backup, no mistake could be undone.
        with folder_in_hints(haop):
            post_restore.take_first_backup(Cluster.of(project), operator)
    operator.remark("")
    for line in summary.lines(project.spec, assessment, haop):
        operator.remark(line)
    return assessment


def run_repair(plan: repair.RepairPlan, operator: Operator) -> None:
    """Ask for confirmation, then reconnect an adopted service to its cluster.

    Raises:
        HaopError: the application cannot work.
    """
    override = plan.start.override
    if plan.record.dump and (plan.is_replaced or not plan.is_written):
        operator.warn(
            f"what was written without haop's override is in {plan.record.taken.volume}, and not in the cluster"
        )
    operator.confirm(f"Start {override.service} with haop's override in {Path(override.file).name}?")
    result = f"{override.service} leads to the cluster again"
    if assessment := repair.execute(plan, operator):
        _report(operator, assessment, "the data are in the cluster")
        result += f"; if your other services are stopped: {plan.start.command}"
    operator.remark(result)


def replace_data(cluster: Cluster, action: str, named: str | None, operator: Operator, *, dry_run: bool) -> None:
    """Reset an adopted cluster's databases, or accept or delete a data directory that the owner has copied in.

    `action` is --afresh, --use-files or --discard-files; `named` is the container, if the command names one.
    """
    if named and (record := AdoptionRecord.read(cluster.project.root)):
        record.require_named(named)
    replace = {"--afresh": _afresh, "--use-files": _use_files, "--discard-files": _discard_files}[action]
    replace(cluster, operator, dry_run=dry_run)


def use_lone_volume(cluster: Cluster, doubt: MayLackCommits, operator: Operator) -> Assessment:
    """Ask whether `haop up` may go on from a volume that may lack commits, do so, and return the cluster's status."""
    if not (operator.assumes_yes or operator.can_answer):
        raise doubt
    operator.warn(doubt.message)
    try:
        operator.confirm("Go on from these data?")
    except Refused as error:
        raise Refused(error.message, hint=doubt.hint) from error
    return replaced_data.use_files(Cluster.of(load(cluster.project.root)), doubt.node, operator)[0]


def _afresh(cluster: Cluster, operator: Operator, *, dry_run: bool) -> None:
    record, service = afresh.plan(cluster)
    operator.remark(
        f"plan: delete all data of the service {service} (the cluster {cluster.project.spec.name}), and its added roles"
    )
    operator.remark("then create the database POSTGRES_DB, and run the service's init scripts")
    if cluster.project.spec.sidecars.get("backup"):
        operator.remark("the existing backups stay, and can still be restored")
    else:
        operator.remark("haop has no backups of these data, so this cannot be undone")
    if dry_run:
        return
    operator.confirm_name("This deletes the application's data.", cluster.project.spec.name)
    _report(operator, afresh.execute(cluster, record, operator), "the database is new")
    operator.remark("the database is new; start or restart your application")


def _use_files(cluster: Cluster, operator: Operator, *, dry_run: bool) -> None:
    node = replaced_data.replaced_node(cluster, operator)
    volume = cluster.project.spec.application.volumes[node]
    operator.remark(f"plan: restore the cluster from the files in {volume}, and clone the other nodes from them")
    kept = "; another node keeps it in a folder" if replaced_data.others_with_data(cluster, node) else ""
    operator.remark(f"what was written after they were copied is no longer in the database{kept}")
    if dry_run:
        return
    operator.confirm("Restore from these files?")
    assessment, deletion = replaced_data.use_files(cluster, node, operator)
    if deletion:
        operator.remark(f"the data that the cluster had are kept; to delete them: {deletion}")
    _report(operator, assessment, "the cluster has the data of these files")
    operator.remark("the cluster has the data of these files")


def _discard_files(cluster: Cluster, operator: Operator, *, dry_run: bool) -> None:
    node = replaced_data.replaced_node(cluster, operator)
    operator.remark(
        f"plan: delete the data in {cluster.project.spec.application.volumes[node]}, "
        "and go on with those of the other nodes"
    )
    if dry_run:
        return
    operator.confirm("Delete these files?")
    _report(operator, replaced_data.discard_files(cluster, node, operator), "the files are deleted")
    operator.remark("the files are deleted; the cluster goes on with its own data")


def _report(operator: Operator, assessment: Assessment, done: str, undo_hint: str = "", haop: str = "haop") -> None:
    """Print the problems of the cluster.

    Raises:
        HaopError: the application cannot work.
    """
    failures = adopt.outage_findings(assessment)[:1]
    for finding in assessment.findings:
        if finding.severity is not Severity.INFO and finding not in failures:
            operator.warn(finding.message, finding.hint and with_folder(finding.hint, haop))
    if failures:
        raise HaopError(
            f"{done}, but {failures[0].message}",
            hint=with_folder(Hint(f"{failures[0].hint}{undo_hint}", includes=[failures[0].hint]), haop),
        )
