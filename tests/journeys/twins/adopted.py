"""The twin after `haop adopt`."""

import json

from haop.system.waiting import wait_until
from tests.journeys.twins.differences import Difference, Row
from tests.journeys.twins.twin import CLUSTER, RECOVERY_SECONDS, Twin

_DEGRADED = 3  # an exit code of haop


class AdoptedTwin(Twin):
    name = "adopted"
    differences = (*Difference,)

    def add_haop(self) -> None:
        option = "" if self.stack.stop_with_stack == "yes" else "--no-stop-with-stack"
        self.run(f"haop adopt db --yes {option}")
        if self.stack.primary != "db1":
            self.run("haop switchover --yes")

    def await_protection(self) -> None:
        """Wait until the standby streams, and the guard watches the primary."""
        query = "SELECT current_setting('cluster_name') FROM pg_stat_replication WHERE application_name ~ '^db[12]$'"
        primary = self.eventually(f'sql "{query}" | grep db')

        def watches() -> bool:
            state = json.loads(self.attempt("cat /var/lib/haop/*/guard/state.json").stdout or "{}")
            return (state.get("doing"), state.get("primary")) == ("watches", primary)

        wait_until(watches, deadline=RECOVERY_SECONDS, pause=0.3, waiting_for=f"the guard to watch {primary}")

    def survive_disaster(self, seed: int) -> None:
        """Kill the primary, and wait for the failover."""
        old = self.server()
        self.run(f"docker kill {old}")
        assert self.server() != old, "the primary was restarted, and no standby promoted"

    def server(self) -> str:
        primary = self.eventually("sql 'SHOW cluster_name'")
        return f"{CLUSTER}-{primary}-1"

    def _prepare_remedy(self, difference: Row, command: str) -> int:
        if difference is not Difference.LINES_LOST:
            self.restore_haops_folder()
        # `haop up` leaves the start of a stack that is down to its owner.
        return _DEGRADED if command == "up" and not self.run("compose ps --all --quiet") else 0
