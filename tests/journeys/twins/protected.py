"""The twin after `haop protect`."""

import json
import re

from haop.model.settings import ARCHIVE
from tests.journeys.twins.differences import ProtectedDifference, Row
from tests.journeys.twins.twin import Twin

_OWN_DATABASE = r'(?s)-- Database "haop_maintenance" dump.*?-- PostgreSQL database dump complete'
_OWN_ROLES = r"(?m)^((CREATE|ALTER|COMMENT ON) ROLE|GRANT \w+ TO) haop_.*"
_NEW_IMAGE = "app got the image|gives app another image"


class ProtectedTwin(Twin):
    name = "protected"
    differences = (*ProtectedDifference,)

    def add_haop(self) -> None:
        """Protect the container, which must neither restart it nor change a file of the owner."""
        state = "sql 'SELECT pg_postmaster_start_time()'; compose config; git diff"
        before = self.run(state)
        self.run("haop protect db --yes")
        assert self.run(state) == before
        self._first_images = self._application_images()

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
            self._restore_to(moment)
        else:
            self.run("compose down --volumes; rm -rf pg; ./start.sh")
            assert self.rows() == []
            self.remedy(ProtectedDifference.OTHER_DATA, "restore cluster --latest")

    def _restore_to(self, moment: str) -> None:
        """A new image of the application may repeat its migration, so haop must name it, and nothing else."""
        is_updated = self._application_images() != self._first_images
        done = self.attempt(script := f"haop restore cluster --to-time '{moment}' --yes")
        doubts = re.findall(r"(?m)^(?:missing|unknown): .*", done.stdout)
        assert (done.returncode, bool(doubts)) == (3 if is_updated else 0, is_updated), self._failure(script, done)
        assert all(re.search(_NEW_IMAGE, doubt) for doubt in doubts), self._failure(script, done)

    def _application_images(self) -> list[str]:
        """Return the ids of the image that runs, and of the one that the next `docker compose up` takes."""
        return self.run("""
            docker inspect --format '{{.Image}}' $project-app-1
            docker image inspect --format '{{.Id}}' $(docker inspect --format '{{.Config.Image}}' $project-app-1)
        """).split()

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
