"""Checks of what a standby does not have; `haop/unreplicated/findings.py` has the rules."""

from haop.doctor.checks.cluster import symptom
from haop.doctor.facts import Facts
from haop.model.diagnosis import Check, Group, Results
from haop.model.finding import NOT_EXAMINED, Gap

_UNLOGGED = "Their contents are not in WAL, so no standby has them (PostgreSQL's manual, 'CREATE TABLE')."
_COUNTERS = "Each server counts for itself (PostgreSQL's manual, 'The Cumulative Statistics System')."


def _check(code: str, title: str, why: str) -> Check[Facts]:
    def judge(facts: Facts) -> Results:
        yield from facts.primary_gaps()
        if code in {"file-not-on-standby", "slot-not-on-standby"}:
            yield from facts.node_gaps()
        for finding in facts.unreplicated:
            if finding.code == code:
                yield symptom(finding)
            elif finding.code == NOT_EXAMINED:
                yield Gap(finding.message)

    return Check(code=code, group=Group.SERVERS, title=title, why=why, judge=judge)


UNREPLICATED: tuple[Check[Facts], ...] = (
    _check("unlogged-table", "no table is unlogged", _UNLOGGED),
    _check("unlogged-sequence", "no sequence is unlogged", _UNLOGGED),
    _check("file-not-on-standby", "the standbys have the files that databases read", "WAL carries only their names."),
    _check("slot-not-on-standby", "no other program depends on a physical slot", "Slots are not replicated."),
    _check("cron-connection", "the jobs of pg_cron run on any primary", "A job that fails is only logged."),
    _check("session-state", "no session has state of its own", "A promotion ends every session of the primary."),
    _check("subscription-ahead", "no subscription is ahead of the standbys", "A publisher sends a change only once."),
    _check("query-statistics", "no query statistics would be lost", _COUNTERS),
    _check("statistics-missing", "autovacuum knows every table", _COUNTERS),
)
