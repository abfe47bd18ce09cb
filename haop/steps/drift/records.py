"""What haop stores to tell an edit of the adopted service from an old difference, and to take an edit back."""

from dataclasses import dataclass, field

from haop.core.state.record import Deleted, Record


@dataclass(frozen=True, slots=True)
class Baseline:
    """The value of each key when the service and the cluster last agreed on it; see `reading.py` for the keys."""

    service: dict[str, str]
    cluster: dict[str, str]
    awaiting: tuple[str, ...] = ()  # the keys that were carried over without the restart that they may need
    # The values that haop has begun to write into its own files, and that may not have reached the nodes.
    written: dict[str, list[str | None]] = field(default_factory=dict)


BASELINE = Record(
    "service-baseline.json",
    Baseline,
    about="The keys of the adopted service as haop has read them last; variables only as digests.",
    deleted=Deleted.WITH_CONFIGURATION,
    secret=True,
    indented=True,
)


@dataclass(frozen=True, slots=True)
class Fallback:
    """The last configuration with which the nodes have run."""

    config: str  # the text of `haop.toml`
    variables: dict[str, str]  # the servers' keys of `.env`
    digests: tuple[str, ...] = ()  # the record counts while the applied configuration has one of these


FALLBACK = Record(
    "fallback.json",
    Fallback,
    about="The last configuration that has worked, until all nodes have started with an edit of it.",
    deleted=Deleted.WITH_CONFIGURATION,
    secret=True,
)
