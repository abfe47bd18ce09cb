"""Makes mistakes in a database, and undoes them through the command line."""

import json
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass

from haop.core.cluster import Cluster
from haop.model.lsn import Lsn
from tests import support

SKIP = ("-v", "skip_conflicts=on")


def messages(outcome, key):
    return [each["message"] for each in outcome[key]]


@dataclass
class Database:
    cluster: Cluster
    name: str
    role: str

    def sql(self, statement, database=None):
        """Run statements as the superuser."""
        return support.sql(self.cluster, support.primary_of(self.cluster), statement, database=database or self.name)

    def write(self, statements):
        """Run statements in one transaction as the owner."""
        self.sql(f"SET ROLE {self.role}; SET search_path = public; {statements}")

    def commit(self, statements):
        """Run statements like `write`, and return the position of their commit."""
        self.sql("CREATE EXTENSION IF NOT EXISTS pg_walinspect SCHEMA public", "postgres")
        ((start,),) = self.sql("SELECT pg_current_wal_flush_lsn()::text", "postgres")
        self.write(f"{statements}; SELECT pg_logical_emit_message(true, 'mistake', '')")
        records = f"public.pg_get_wal_records_info('{start}', pg_current_wal_flush_lsn())"
        ((position,),) = self.sql(
            f"SELECT start_lsn::text FROM {records} WHERE record_type = 'COMMIT'"
            f" AND xid::text IN (SELECT xid::text FROM {records} WHERE record_type = 'MESSAGE' AND xid <> 0)",
            "postgres",
        )
        return str(Lsn.parse(position))

    def rows(self, *tables):
        """The rows of each table as sorted texts."""
        return [
            sorted(row for (row,) in self.sql(f"SELECT whole::text FROM public.{name} AS whole")) for name in tables
        ]

    def attempt(self, *words):
        """Run haop in the project's folder."""
        argv = [sys.executable, "-m", "haop", *words]
        return subprocess.run(
            argv, cwd=self.cluster.project.root, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )

    def haop(self, *words, code=0):
        """Run haop, and check its exit code; returns standard error, and then standard output."""
        done = self.attempt(*words)
        assert done.returncode == code, done.stderr
        return done.stderr + done.stdout

    def outcome(self, *words, code=0):
        """Run a restore with --yes and --json, and return its outcome."""
        printed = self.haop(*words, "--yes", "--json", code=code)
        return json.loads(printed[printed.index('{\n  "schema"') :])["outcome"]

    def prepare(self, commits, *options):
        """Write the file of an undo. The clock decides whether a test's other deletes are near enough for a doubt."""
        done = self.attempt("undo", "--sql-only", commits, *options)
        assert done.returncode == 0 or (done.returncode == 3 and "warning: " in done.stderr), done.stderr
        return Prepared(self, done.stderr + done.stdout, done.returncode)

    def refusal(self, commits, *options):
        """The error of an undo that is refused, on one line; no schema may be left."""
        schemas = self.sql("SELECT count(*) FROM pg_namespace WHERE nspname ~ '^restored'")
        printed = self.haop("undo", "--sql-only", commits, *options, code=2)
        assert self.sql("SELECT count(*) FROM pg_namespace WHERE nspname ~ '^restored'") == schemas
        return " ".join(printed.split())


@dataclass
class Prepared:
    database: Database
    screen: str
    code: int = 0  # of the command that has written the file

    @property
    def schema(self):
        return re.search(r"restored_\d+_\d+", self.screen)[0]

    def run(self, *options, code=None):
        """Run the command that the screen ends with. It repeats the undo's doubts, and a skipped row is one."""
        if code is None:
            code = 3 if options == SKIP else self.code
        return self.database.haop(*shlex.split(self.screen.splitlines()[-1])[1:], *options, code=code)

    def conflicts(self, table, key="id"):
        return dict(self.database.sql(f"SELECT {key}, haop_conflict FROM {self.schema}.{table}_conflicts"))
