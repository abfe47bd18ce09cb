"""The twin after `haop protect`."""

import json
import re

from haop.model.settings import ARCHIVE
from tests.journeys.twins.differences import ProtectedDifference, Row
from tests.journeys.twins.twin import Twin

_OWN_DATABASE = r'(?s)-- Database "haop_maintenance" dump.*?-- PostgreSQL database dump complete'
_OWN_ROLES = r"(?m)^((CREATE|ALTER|COMMENT ON) ROLE|GRANT \w+ TO) haop_.*"


class ProtectedTwin(Twin):
    name = "protected"
    differences = (*ProtectedDifference,)

    def add_haop(self) -> None:
        """Protect the container, which must neither restart it nor change a file of the owner."""
        state = "sql 'SELECT pg_postmaster_start_time()'; compose config; git diff"
        before = self.run(state)
        self.run("haop protect db --yes")
        assert self.run(state) == before

    def await_protection(self) -> None:
        """Wait until the backup service has written the present WAL, and the repository has that segment."""
        query = "SELECT lsn, pg_walfile_name(lsn - 1) FROM pg_current_wal_flush_lsn() AS lsn"
        position, segment = self.eventually(f"admin '{query}'").split("|")
        self.eventually(f"""
            admin "SELECT application_name FROM pg_stat_replication WHERE write_lsn >= '{position}'" | grep -x {ARCHIVE}
            docker exec $(docker ps -q -f name=-backup-1) sh -c 'ls "$HAOP_REPOSITORY"/wal/{segment}*'
        """)

    def survive_disaster(self, seed: int) -> None:
        """Drop the table, or with an even seed delete the data directory; then restore the whole server."""
        if seed % 2:
            moment = self.run("sql 'SELECT now()'")
            self.run("sql 'DROP TABLE orders'")
            self.restore_haops_folder()
            self.exceptions.append("haop restore cluster --to-time")
            self.run(f"haop restore cluster --to-time '{moment}' --yes")
        else:
            self.run("compose down --volumes; rm -rf pg; ./start.sh")
            assert self.rows() == []
            self.remedy(ProtectedDifference.OTHER_DATA, "restore cluster --latest")

    def _prepare_remedy(self, difference: Row, command: str) -> int:
        """Wait until the guard has found the other data; `haop status` must then name the command."""
        self.eventually("""grep -rE --include container.json '"(older|foreign)"' /var/lib/haop""")
        self.restore_haops_folder()
        findings = json.loads(self.attempt("haop status --json").stdout)["findings"]
        hints = {each["code"]: each["hint"] for each in findings if each["severity"] == "error"}
        assert [*hints] == ["other-data"], findings
        assert f"haop {command}" in hints["other-data"]
        return 0

    def _owners_part(self, dump: str) -> str:
        return re.sub(_OWN_ROLES, "", re.sub(_OWN_DATABASE, "", dump))
