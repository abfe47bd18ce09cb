"""The checks through which every restore goes before it writes, and the record of their results.

A check in `checks/` yields remarks, and raises `Danger` for a danger that it has observed. One that fails, or that the
restore has not run, is unknown in the outcome.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import astuple, replace
from pathlib import Path

from haop.backup.files.choice import Choice
from haop.backup.files.manifest import Manifest
from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.core.state.records.begun_restore import BegunRestore
from haop.errors import HaopError, Refused
from haop.model.finding import Finding
from haop.model.text import one_line
from haop.restore.access.review import Review
from haop.restore.checks import chain, deployment, indexes, overwrite, publications, room, snapshot
from haop.restore.outcome import Check, Danger, Kind, Remark, RestoreOutcome, Verdict
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated

_OF_DATA = frozenset({Check.ROOM, Check.ARCHITECTURE, Check.COLLATIONS})
# Rows travel as text and are indexed anew, so neither the architecture nor the collations concern them.
_OF_ROWS = frozenset({Check.ROOM, Check.PUBLICATIONS, Check.DEPLOYMENT})
_OF_APPLICATION = frozenset({Check.SNAPSHOT, Check.DEPLOYMENT})

# Only a lost machine's restore writes a file under a name of the user's; a copy needs an empty folder, and a restored
# file gets a free name. restic's worker watches the room while it writes.
REQUIRED: Mapping[Kind, frozenset[Check]] = {
    Kind.UNDO: _OF_ROWS,
    Kind.ROWS: _OF_ROWS,
    Kind.TABLE: _OF_ROWS,
    Kind.FILE: frozenset({Check.SNAPSHOT}),
    Kind.CLUSTER: _OF_DATA | _OF_APPLICATION | {Check.PUBLICATIONS, Check.ACCESS},
    Kind.COPY: _OF_DATA,
    Kind.FROM_BACKUP: _OF_DATA | _OF_APPLICATION | {Check.ACCESS},
    Kind.DEPLOYMENT: frozenset({Check.DEPLOYMENT}),  # It may leave the database and the uploads as they are.
    Kind.STACK: _OF_APPLICATION,
    Kind.MACHINE: _OF_DATA | _OF_APPLICATION | {Check.OVERWRITE},
}
_SUBJECTS = {
    Check.ROOM: "whether the disks have room",
    Check.CHAIN: "whether the backup is a full one",
    Check.PUBLICATIONS: "whether the restore affects a logical subscriber",
    Check.ARCHITECTURE: "whether the indexes fit this machine's architecture",
    Check.COLLATIONS: "whether the indexes fit this machine's collations",
    Check.OVERWRITE: "whether a file is in the way",
    Check.SNAPSHOT: "whether the application's files are complete",
    Check.DEPLOYMENT: "whether the application was deployed after the target",
    Check.ACCESS: "which passwords, rules and settings differ from today's",
    Check.LOGIN: "whether the application can log in",
}


class Preflight:
    """The checks of one restore. What is missing or unknown is printed as a warning when a check finds it."""

    def __init__(self, kind: Kind, operator: Operator) -> None:
        self.kind = kind
        self.remarks: list[Remark] = []
        self._operator = operator
        self._checked: set[Check] = set()
        self._acknowledged: set[Remark] = set()
        self._node = ""
        self.due_passwords: dict[str, str] = {}  # the verifiers that roles of the recovered data must get

    def run(self, check: Check, examine: Callable[[], Iterable[Remark]]) -> None:
        """Run a check, and record its remarks.

        Raises:
            Danger: the check has observed a danger.
        """
        self._checked.add(check)
        try:
            for remark in examine():
                self._report(replace(remark, check=check))
        except Danger:
            raise
        except (HaopError, OSError) as error:
            self._report(_unknown(check, str(error)))

    def check_files(self, chosen: Choice | None, manifest: Manifest | None, *, writes: Collection[Path] = ()) -> None:
        """Check the snapshot of a lost machine, if it has one, and the files that haop `writes` beside the user's."""
        self.run(Check.OVERWRITE, lambda: overwrite.of_paths(writes))
        self.run(Check.SNAPSHOT, lambda: snapshot.of_whole(chosen, manifest) if chosen and manifest else ())
        self.run(Check.DEPLOYMENT, lambda: deployment.of_snapshot(chosen) if chosen else ())

    def check_plan(self, cluster: Cluster, recovery: Recovery, node: str) -> None:
        """Check the planned recovery of a whole cluster, whose data go to `node` of `cluster`."""
        self._node = node
        self.check_backup(recovery)
        if self.kind is not Kind.COPY:  # A copy's recovery checks the room itself, and fails with code 1.
            self.run(Check.ROOM, lambda: room.for_recovery(cluster, node, recovery))
        if self.kind in {Kind.CLUSTER, Kind.DEPLOYMENT}:
            self.run(Check.PUBLICATIONS, lambda: publications.of_lost_slots(cluster))
        if self.kind in {Kind.CLUSTER, Kind.FROM_BACKUP}:
            self.run(Check.DEPLOYMENT, lambda: deployment.of_cluster(cluster, recovery, self._operator))
            uploads = snapshot.of_uploads(cluster, recovery, self.kind)
            self.run(Check.SNAPSHOT, lambda: uploads)

    def check_backup(self, recovery: Recovery) -> None:
        """Check the kind of backup that a recovery starts from. After its run, that includes the recovered tables."""
        self.run(Check.CHAIN, lambda: chain.of_recovery(recovery))

    def check_recovered(self, recovery: Recovery) -> None:
        """Check the data that `Recovery.stage` has recovered and repaired, before they are installed.

        Raises:
            Refused: there is no room, or the operator does not want these data; they are deleted.
        """
        try:
            self.check_backup(recovery)
            self.run(Check.ROOM, lambda: room.for_clones(recovery, is_copy=self.kind is Kind.COPY))
            self.run(Check.ARCHITECTURE, lambda: indexes.of_architecture(recovery.indexes))
            self.run(Check.COLLATIONS, lambda: indexes.of_collations(recovery.indexes))
            has_differences = self.kind not in {Kind.COPY, Kind.MACHINE} and self._review_access(recovery)
            self.confirm(has_news=has_differences)
        except Refused:
            with tolerated("the recovered data are left until the next haop up"):
                recovery.discard(self._node)
            raise

    def _review_access(self, recovery: Recovery) -> bool:
        """Show the passwords, rules and settings that differ, as the rest of the plan. Return whether there are any."""
        review = Review(recovery.service.cluster, recovery)
        self.run(Check.ACCESS, lambda: review.of_recovered(are_lost=self.kind is Kind.FROM_BACKUP))
        self.due_passwords = review.due
        for remark in self.remarks:
            if remark.check is Check.ACCESS and remark.verdict is Verdict.NOTE:  # the others have been warnings
                self._operator.remark(f"plan: {one_line(remark.message)}")
        return review.has_differences

    def stored_in(self, begun: BegunRestore) -> BegunRestore:
        """Return the record with the results so far, which a repeated call could not find out again."""
        return replace(
            begun, kind=self.kind, checked=tuple(sorted(self._checked)), remarks=tuple(map(astuple, self.remarks))
        )

    def take_over(self, begun: BegunRestore) -> None:
        """Take the results of the call that has checked and activated the data."""
        self._checked |= {*map(Check, begun.checked)}
        for verdict, message, hint, check in begun.remarks:
            self._add(Remark(Verdict(verdict), message, hint, Check(check) if check else None))

    def resumed(self, findings: Iterable[Finding]) -> None:
        """Record that an earlier call has checked and installed the data. `findings` have what it could not repair."""
        self._checked |= _OF_DATA
        for each in findings:
            if each.code == "collation-changed":
                self._add(Remark(Verdict.MISSING, each.message, each.hint, Check.COLLATIONS))

    def confirm(self, *, has_news: bool = False) -> None:
        """Ask a person at a terminal whether to go on, if the plan `has_news`, or something further is missing."""
        is_new = any(each.verdict is Verdict.MISSING and each not in self._acknowledged for each in self.remarks)
        if (is_new or has_news) and self._operator.can_answer and not self._operator.assumes_yes:
            self._operator.confirm("Restore nevertheless?")
        self.acknowledge()

    def acknowledge(self) -> None:
        """Record that the restore's own question covers the remarks so far."""
        self._acknowledged.update(self.remarks)

    def missing(self, message: str, hint: str | None = None) -> None:
        """Record something that has not come back, or that does not fit."""
        self._add(Remark(Verdict.MISSING, message, hint))

    def unknown(self, message: str, hint: str | None = None) -> None:
        """Record something that haop could not find out."""
        self._add(Remark(Verdict.UNKNOWN, message, hint))

    def note(self, message: str, hint: str | None = None) -> None:
        """Record something that changes no exit code, such as a loss that the plan has announced."""
        self._add(Remark(Verdict.NOTE, message, hint))

    def warned_of(self, remark: Remark) -> None:
        """Record a doubt that the operator has read as a warning."""
        self._add(remark)

    @property
    def is_amiss(self) -> bool:
        """Whether something is missing or unknown so far."""
        return any(each.verdict is not Verdict.NOTE for each in self.remarks)

    @property
    def is_safe_to_start(self) -> bool:
        """Whether haop may start the application: no check has found a broken index, or files that do not fit."""
        return not any(each.check and each.verdict is Verdict.MISSING for each in self.remarks)

    def outcome(self, restored: Sequence[str], next_step: str | None = None) -> RestoreOutcome:
        """Return the outcome of the restore, which has brought back what `restored` describes."""
        skipped = [_unknown(each, "it was not checked") for each in sorted(REQUIRED[self.kind] - self._checked)]
        return RestoreOutcome(kind=self.kind, restored=restored, remarks=[*self.remarks, *skipped], next_step=next_step)

    def _report(self, remark: Remark) -> None:
        if remark.verdict is not Verdict.NOTE and remark not in self.remarks:
            self._operator.warn(one_line(remark.message))
        self._add(remark)

    def _add(self, remark: Remark) -> None:
        if remark not in self.remarks:
            self.remarks.append(remark)


def _unknown(check: Check, reason: str) -> Remark:
    return Remark(Verdict.UNKNOWN, f"haop cannot tell {_SUBJECTS[check]}: {reason}", check=check)
