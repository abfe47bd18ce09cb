"""The rules of `haop/core/cluster/hazards.py` as checks."""

from haop.core.cluster import hazards
from haop.diagnostics.doctor.check import Check, Group, Results, checking, error
from haop.diagnostics.doctor.facts import Facts
from haop.model.finding import Finding, Gap
from haop.model.hint import Hint


def _of_servers(facts: Facts, code: str) -> list[Finding | Gap]:
    found = hazards.of_servers(facts.spec, facts.reachable_servers, facts.primary.name if facts.primary else None)
    return [*facts.server_gaps, *(each for each in found if each.code == code)]


def _check(code: str, group: Group = Group.SERVERS, runtime: str | None = None) -> Check:
    return Check(code=code, group=group, judge=lambda facts: _of_servers(facts, code), runtime=runtime)


@checking(Group.SERVERS, code="not-durable")
def not_durable(facts: Facts) -> Results:
    """Report settings that give up crash safety, such as `fsync = off`.

    While no server answers, `[postgres.parameters]` shows the setting.
    """
    yield from _of_servers(facts, "not-durable")
    if facts.reachable_servers:
        return
    for name in ("fsync", "full_page_writes"):
        if facts.spec.parameters.get(name) in {"off", "false", "no", "0"}:
            yield error(
                f"{name} is off in haop.toml",
                hint=Hint(f"remove {name} from [postgres.parameters], then haop up", "up"),
            )


@checking(Group.SERVERS, code="settings-lower")
def settings_lower(facts: Facts) -> Results:
    """Report settings that are lower on a standby than on the primary."""
    yield from facts.primary_gaps()
    yield from _of_servers(facts, "settings-lower")


@checking(Group.MACHINE, code="data-mode")
def data_mode(facts: Facts) -> Results:
    """Report data directories with the wrong owner or mode."""
    for name, disk in facts.disks.items():
        yield from [disk] if isinstance(disk, Gap) else hazards.of_data_directory(name, disk)


HAZARDS = (
    not_durable,
    _check("commit-not-durable"),
    _check("wal-minimal"),
    settings_lower,
    _check("hba-weak"),
    _check("hba-broken"),
    _check("timeline-unknown", Group.CLUSTER, "hosts"),
    _check("collation-changed"),
    data_mode,
)
