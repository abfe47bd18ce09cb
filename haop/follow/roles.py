"""How the role of a cluster changes when it hears from the other one, and how far the follower is behind. Pure."""

from dataclasses import dataclass, field, replace

from haop.state.core.pairing import Pairing, Report, Stage

_MOST_SAMPLES = 1000


def after_contact(own: Pairing, theirs: Report) -> Pairing:
    """Only a higher term takes the writes from a cluster, and only `haop promote` raises a term."""
    if theirs.stage.claims_writes and theirs.term > own.term:
        if own.stage is Stage.YIELDED and theirs.is_lossless:
            own = replace(own, stage=Stage.FOLLOWER)
        elif own.stage.claims_writes or own.stage is Stage.YIELDED:
            own = replace(own, stage=Stage.DEMOTED, divergence=None)
        own = replace(own, term=theirs.term, is_lossless=False, awaits_divergence=False)
    return replace(own, is_ended=True, peer_certificate="") if theirs.is_ended else own


@dataclass(slots=True)
class Lag:
    """The age of the oldest WAL that the follower lacks. It needs only the clock of this machine."""

    samples: list[tuple[int, float]] = field(default_factory=list)  # positions of the source, and when they were seen

    def seconds(self, source: int, follower: int, now: float) -> float:
        """Note both positions.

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
