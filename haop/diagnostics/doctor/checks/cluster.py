"""The findings of `haop status` as checks."""

from collections.abc import Iterator
from dataclasses import replace

from haop.diagnostics.doctor.check import Check, Group, Results
from haop.diagnostics.doctor.facts import Facts
from haop.model import catalogue
from haop.model.finding import NOT_EXAMINED, Finding, Gap
from haop.model.health import checksums_hint

# Doctor has a check of its own for these, or only the notifier can see them.
_ELSEWHERE = {"certificate-ends", "disk-short", "host-silent", "not-in-haop-toml", "restart-needed"}


def _check(entry: catalogue.Entry) -> Check:
    def judge(facts: Facts) -> Results:
        yield from _gaps(facts, entry.needs)
        # Any part of haop status may be the one that would have had this finding.
        yield from (Gap(each.message, failed=True) for each in facts.finding_codes.get(NOT_EXAMINED, ()))
        yield from (_with_long_hint(facts, each) for each in facts.finding_codes.get(entry.code, ()))

    group = Group.CONTAINERS if entry.runtime == "compose" else Group.CLUSTER
    return Check(code=entry.code, group=group, judge=judge, runtime=entry.runtime)


def _with_long_hint(facts: Facts, finding: Finding) -> Finding:
    """Return the finding with the commands that are too long for the screen of `haop status`."""
    if finding.code != "checksums-off" or isinstance(facts.assessment, Gap):
        return finding
    nodes = [node.name for node in facts.assessment.status.reachable if not node.server.checksums]
    return replace(finding, hint=checksums_hint(facts.spec, nodes))


def _gaps(facts: Facts, needs: catalogue.Needs) -> Iterator[Gap]:
    if needs == "status" and isinstance(facts.assessment, Gap):
        yield facts.assessment
    if needs in {"primary", "replication"}:
        yield from facts.primary_gaps()
    if needs in {"nodes", "replication"}:
        yield from facts.node_gaps()
    if needs == "roles":
        yield from facts.role_gaps()


# Problems of the whole cluster come first: the others are often their effects.
CLUSTER = tuple(
    _check(entry)
    for entry in sorted(catalogue.status_entries().values(), key=lambda entry: not entry.blocks_switchover)
    if entry.code not in _ELSEWHERE and not entry.of_machine
)
