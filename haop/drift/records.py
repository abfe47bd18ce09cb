"""What haop stores to tell an edit of the adopted service from a difference that it has always had."""

from dataclasses import dataclass

from haop.state.record import Deleted, Record


@dataclass(frozen=True, slots=True)
class Baseline:
    """The value of each key when the service and the cluster last agreed on it; see `reading.py` for the keys."""

    service: dict[str, str]
    cluster: dict[str, str]
    awaiting: tuple[str, ...] = ()  # the keys that were carried over without the restart that they may need


BASELINE = Record(
    "service-baseline.json",
    Baseline,
    about="The keys of the adopted service as haop has read them last; variables only as digests.",
    deleted=Deleted.WITH_CONFIGURATION,
    secret=True,
    indented=True,
)
