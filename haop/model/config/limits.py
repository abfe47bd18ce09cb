"""What a cluster over several hosts cannot do, and why. The refusals and the manual's table come from here."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Limit:
    what: str  # Markdown
    reason: str
    instead: str


GUARD = Limit(
    "`haop guard status`, `run`, `install`, `stop`; the drill `guard-killed`",
    "no guard runs here: Patroni fails over by itself, also after a reboot",
    "haop status",
)
SALVAGE = Limit(
    "salvage before a promotion",
    "nobody can read the WAL of a lost machine",
    'set durability = "sync"',
)
ZERO_LOSS = Limit("`backup.zero_loss`", "Patroni decides what a commit waits for", "remove it")
SEED = Limit(
    "`haop rebuild NODE --from-backup`", "Patroni copies a running node, not a backup", "leave out --from-backup"
)
APPLICATION = Limit(
    "`[redis]`, `[web]`",
    "these services would be lost with their host",
    "run them in a Compose project of your own",
)
IMAGE = Limit(
    "images of Alpine or Debian 11",
    "Patroni needs apt-get and Python 3.11",
    "haop upgrade --by-dump --image IMAGE, before the move",
)
OVER_HOSTS = (GUARD, SALVAGE, ZERO_LOSS, SEED, APPLICATION, IMAGE)
