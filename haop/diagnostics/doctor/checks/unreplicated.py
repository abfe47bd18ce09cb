"""Checks of what a standby does not have; `haop/addons/unreplicated/findings.py` has the rules."""

from haop.diagnostics.doctor.check import Check, Group, Results
from haop.diagnostics.doctor.facts import Facts
from haop.model.finding import NOT_EXAMINED, Gap


def _check(code: str) -> Check:
    def judge(facts: Facts) -> Results:
        yield from facts.primary_gaps()
        if code in {"file-not-on-standby", "slot-not-on-standby"}:
            yield from facts.node_gaps()
        for finding in facts.unreplicated:
            if finding.code == code:
                yield finding
            elif finding.code == NOT_EXAMINED:
                yield Gap(finding.message)

    return Check(code=code, group=Group.SERVERS, judge=judge)


UNREPLICATED = (
    _check("unlogged-table"),
    _check("unlogged-sequence"),
    _check("file-not-on-standby"),
    _check("slot-not-on-standby"),
    _check("cron-connection"),
    _check("session-state"),
    _check("subscription-ahead"),
    _check("query-statistics"),
    _check("statistics-missing"),
)
