"""Tells the operator that the backups from before a `haop promote` or a `haop move` are elsewhere. Pure."""

from haop.backup.choice import Target
from haop.core.state.records.pairing import Pairing
from haop.errors import Refused
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint


def with_hint(refusal: Refused, target: Target, paired: Pairing | None) -> Refused:
    """Return the refusal of a recovery target, with the other machine in its hint if that has taken writes before.

    Only the machine that takes the writes archives them, so each has the backups of its own turns.
    """
    if paired and paired.term and _is_in_past(target):
        there = (
            f"; the backups of the time in which {paired.peer} took the writes are on that machine; "
            "to use them, first run haop promote there; or, with an offsite store: haop copy FOLDER --offsite"
        )
        refusal.hint = Hint(f"{refusal.hint or 'see: haop backup list'}{there}", includes=[refusal.hint or ""])
    return refusal


def with_move_hint(refusal: Refused, target: Target, spec: ClusterSpec) -> Refused:
    """Return the refusal of a recovery target, with the old project in its hint if an adopted cluster has moved."""
    if spec.hosts and spec.application.is_adopted and _is_in_past(target):
        there = "; for a time before haop move, run in the old project's folder: haop copy FOLDER --to-time TIME"
        refusal.hint = Hint(f"{refusal.hint or 'see: haop backup list'}{there}", includes=[refusal.hint or ""])
    return refusal


def _is_in_past(target: Target) -> bool:
    return not target.is_test and bool(target.time or target.name or target.lsn or target.before)
