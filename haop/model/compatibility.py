"""The table `[compatibility]` of `haop.toml`: the behaviour of the first release, where the second one changed it."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from haop.model.table import Table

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
