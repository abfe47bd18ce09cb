"""The small tables of `haop.toml`: `[compose]`, `[guard]`, `[notify]` and `[compatibility]`."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from haop.model.config.table import SpecError, Table

_SIZE = re.compile(r"\d+[kmg]b?")
FOLDER = re.compile(r"[^/~].*")
IMAGE = re.compile(r"[a-z0-9][A-Za-z0-9._/:@-]*")

_STOPPED_SECONDS = 0.5

ADDRESSES, HEARTBEAT = "NOTIFY_URLS", "HEARTBEAT_URL"  # keys of `.env`: they contain tokens and passwords
EXAMPLES = f"examples for {ADDRESSES} in .env: slack:// tgram:// mailto:// json:// (a webhook): https://appriseit.com"

PSQL_SETTING = "psql_superuser = true under [compatibility] in haop.toml"
# By action and outcome: the values that the first release had for the same event.
FORMER_EVENTS: Mapping[tuple[str, str], Mapping[str, str]] = {
    ("guard repair", "done"): {"action": "guard bring back"},
    ("guard repaired", "done"): {"action": "guard brought back"},
    ("guard repair", "failed"): {"action": "guard BringBack"},
    ("guard tidy", "failed"): {"action": "guard Tidy"},
    ("guard reinstate", "failed"): {"action": "guard Reinstate"},
    ("guard finish rejoin", "failed"): {"action": "guard settle in"},
    ("guard sync", "failed"): {"action": "guard confirm"},
    ("container", "exited"): {"action": "end", "outcome": "failed", "actor": "runtime"},
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeSpec:
    """Settings of the Compose runtime, the same for each node."""

    image: str | None = None  # None: postgres:<major>
    memory: str | None = None  # the limit; None: the machine's
    cpus: float | None = None
    shm_size: str = "256m"
    init_scripts: str | None = None  # a folder, relative to the project's

    @classmethod
    def from_table(cls, table: Table) -> Self:
        """Validate `[compose]`."""
        spec = cls(
            image=table.shaped("image", IMAGE, "the name of an image such as postgres:17"),
            memory=table.shaped("memory", _SIZE, "a size such as 512m or 2g"),
            cpus=table.number("cpus"),
            shm_size=table.shaped("shm_size", _SIZE, "a size such as 512m or 2g") or "256m",
            init_scripts=table.shaped("init_scripts", FOLDER, "a folder relative to that of haop.toml"),
        )
        table.close()
        return spec


@dataclass(frozen=True, slots=True)
class Layout:
    """Where PostgreSQL's official image keeps its data: the mount of the volume, and the data directory below it.

    The data directory is never the mount itself: the fence marker and unfinished clones are beside it.
    """

    mount: str
    data: str


def layout(postgres: int, *, adopted: bool = False) -> Layout:
    """The layout of a major version; 18 moved the volume up (docker-library/postgres, pull request 1259).

    An adopted cluster keeps its data where the original service does not look for them: if that service is started
    again, two servers in one data directory would destroy it.
    """
    if postgres >= 18:
        return Layout("/var/lib/postgresql", f"/var/lib/postgresql/{postgres}/{'haop' if adopted else 'docker'}")
    return Layout("/var/lib/postgresql/data", f"/var/lib/postgresql/data/{'haop' if adopted else 'pgdata'}")


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardSpec:
    """Automatic failover: whether the guard runs, and what it may do."""

    enabled: bool = True
    salvage: bool = True  # before a promotion, replay the WAL that only the dead primary has
    rebuild: bool = False  # clone a node again if it cannot rejoin otherwise
    stopped_after_seconds: float = _STOPPED_SECONDS  # a primary is replaced if it is stopped for so long
    metrics: int = 0  # the port on this machine where Prometheus finds them; 0: none

    @classmethod
    def from_table(cls, table: Table) -> Self:
        """From `[guard]`."""
        made = cls(
            enabled=table.flag("enabled", default=True),
            salvage=table.flag("salvage", default=True),
            rebuild=table.flag("rebuild", default=False),
            stopped_after_seconds=table.duration("stopped_after", _STOPPED_SECONDS),
            metrics=table.whole("metrics", at_least=0, at_most=65535, default=0),
        )
        table.close()
        return made


def notifies(top: Table) -> bool:
    """Whether the document has the table, which is empty.

    Raises:
        SpecError: the table has a key, or [monitoring] is there, too.
    """
    top.table("notify", required=False).close()
    if "notify" in top.values and "monitoring" in top.values:
        raise SpecError("notify", "[monitoring] sends the messages; remove one of both")
    return "notify" in top.values


@dataclass(frozen=True, slots=True, kw_only=True)
class Compatibility:
    """Settings for scripts that were written against the first release."""

    psql_superuser: bool = False  # `haop psql` connects as the superuser, with the schema public in its search_path
    former_event_names: bool = False  # in `haop events --json`

    @classmethod
    def from_table(cls, table: Table) -> Self:
        """From `[compatibility]`."""
        made = cls(
            psql_superuser=table.flag("psql_superuser", default=False),
            former_event_names=table.flag("former_event_names", default=False),
        )
        table.close()
        return made

    def event(self, document: Mapping[str, Any]) -> Mapping[str, Any]:
        """The JSON document of an event, with its former name if that is asked for."""
        former = FORMER_EVENTS.get((document["action"], document["outcome"]), {}) if self.former_event_names else {}
        return {**document, **former}
