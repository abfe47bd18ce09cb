"""How the role of a cluster changes when it hears from the other one, and how far the follower is behind. Pure."""

from dataclasses import dataclass, field, replace

from haop.core.state.records.pairing import Pairing, Report, Stage

_MOST_SAMPLES = 1000


def after_contact(paired: Pairing, peer_state: Report) -> Pairing:
    """Return this machine's pairing as it must be after a report of the other machine.

    Only a higher term takes the writes from a cluster, and only `haop promote` raises a term.
    """
    if peer_state.stage.claims_writes and peer_state.term > paired.term:
        if paired.stage is Stage.YIELDED and peer_state.is_lossless:
            paired = replace(paired, stage=Stage.FOLLOWER)
        elif paired.stage.claims_writes or paired.stage is Stage.YIELDED:
            paired = replace(paired, stage=Stage.DEMOTED, divergence=None)
        paired = replace(paired, term=peer_state.term, is_lossless=False, awaits_divergence=False)
    return replace(paired, is_ended=True, peer_certificate="") if peer_state.is_ended else paired


@dataclass(slots=True)
class Lag:
    """The age of the oldest WAL that the follower lacks. It needs only the clock of this machine."""

    samples: list[tuple[int, float]] = field(default_factory=list)  # positions of the source, and when they were seen

    def seconds(self, source: int, follower: int, now: float) -> float:
        """Record the WAL positions of both machines, and return the follower's lag in seconds.

        >>> lag = Lag()
        >>> [lag.seconds(*each) for each in [(10, 10, 0.0), (20, 10, 2.0), (30, 10, 4.0), (30, 20, 6.0), (30, 30, 8.0)]]
        [0.0, 0.0, 2.0, 2.0, 0.0]
        """
        self.samples = [(position, at) for position, at in self.samples if follower < position <= source]
        if source > (self.samples[-1][0] if self.samples else follower):
            self.samples.append((source, now))
        if len(self.samples) > _MOST_SAMPLES:
            self.samples = self.samples[::2]
        return now - self.samples[0][1] if self.samples else 0.0
