"""Types the commands of the manual's pages on backups."""

import os
import pty
import re
import shlex
import subprocess
import sys
from pathlib import Path

from tests import support
from tests.backup.support import (
    await_archived,
    time_between_commits,
)

DOCS = Path(__file__).parents[2] / "docs"
PAGES = (
    "backups.md", "offsite.md", "restore.md", "find-the-mistake.md", "restore-rows.md", "restore-table.md",
    "restore-database.md", "restore-machine.md", "copy.md",
)  # fmt: skip
TIME, BACKUP, PORT = "2026-01-31 11:59", "20260131T030000Z", "15432"  # the pages' placeholders
# These need a bucket, a move or an upgrade. Each has the test that is named here.
ELSEWHERE = {
    "haop protect db --offsite s3://shop-backups/shop": (
        "test_rows_and_uploads_return_and_the_owner_hears_of_failures"
    ),
    "haop backup list --offsite": "test_offsite_pitr_reads_object_versions_of_emptied_bucket",
    f'haop copy ../rehearsal --offsite --to-time "{TIME}"': (
        "test_encrypted_store_gives_a_copy_and_a_restore_the_state_before_a_commit"
    ),
    f'haop copy ~/before-move --first-port {PORT} --to-time "{TIME}"': (
        "test_moved_application_keeps_its_database_and_its_snapshots"
    ),
    f'haop copy ../postgres15 --line 7461234567890123456 --postgres 15 --to-time "{TIME}"': (
        "test_both_histories_stay_restorable"
    ),
    "haop restore machine machine-recovery.env --production": (
        "test_three_stacks_return_after_a_loss_and_move_without_one"
    ),
    **dict.fromkeys(
        (
            f"haop restore machine {each}"
            for each in ("shop-recovery.env", "shop-recovery.env --line original", "--production")
        ),
        "test_cluster_returns_as_a_rehearsal_with_its_settings_and_passwords",
    ),
}


def recipes(*pages):
    """The lines of the pages' sh blocks that call haop, without comments."""
    text = "".join((DOCS / page).read_text() for page in pages)
    blocks = re.findall(r"^```sh\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    lines = (line.partition("#")[0].strip() for block in blocks for line in block.splitlines())
    return [line for line in lines if re.search(r"\bhaop ", line)]


class Operator:
    """Types the pages' commands at a terminal, in the project's folder."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.left = [line for line in recipes(*PAGES) if line not in ELSEWHERE]
        self.values = {}

    def follow(self, beginning, *, answer="", code=0):
        """Run the first command that is left and begins with these words."""
        line = next((line for line in self.left if line.startswith(f"haop {beginning}")), None)
        assert line, f"the pages have no further recipe that begins with: haop {beginning}"
        self.left.remove(line)
        return self.type(*(self.values.get(word, word) for word in shlex.split(line)[1:]), answer=answer, code=code)

    def type(self, *words, answer="", code=0):
        """Run haop and return its output. A prompt gets `answer`, by default an empty line."""
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, f"{answer}\n".encode())
            done = subprocess.run(
                (Path(sys.executable).with_name("haop"), *words),
                cwd=self.cluster.project.root,
                stdin=terminal,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=300,
                check=False,
            )
        finally:
            os.close(keyboard)
            os.close(terminal)
        print(f"$ haop {shlex.join(words)}\n{done.stdout}")
        assert done.returncode == code
        return done.stdout

    def sql(self, statement):
        """Run SQL as the application's role."""
        self.type("psql", "-c", statement)

    def order(self, number):
        query(self.cluster, f"INSERT INTO public.orders VALUES ({number})")
        await_archived(self.cluster)

    def note_the_time(self):
        self.values[TIME] = time_between_commits().astimezone().strftime("%Y-%m-%d %H:%M:%S.%f")

    def lose_all_nodes(self):
        self.type("down", "--volumes", "--yes")


def query(cluster, statement):
    return support.sql(cluster, support.primary_of(cluster), statement, database="shop")
