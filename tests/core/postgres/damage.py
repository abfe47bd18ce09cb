"""Damages the files of tables on one node, as a failing disk would."""

import shlex

from haop.core.operations.up import up
from haop.diagnostics.check.run import check
from tests import support
from tests.support import Quiet

ROWS = "SELECT g AS id, md5(g::text) AS v FROM generate_series(1, 1000) AS g"
# Each value is compressed, and still so large that the TOAST table stores it.
LARGE_ROWS = (
    "SELECT g AS id, (SELECT string_agg(md5(i::text || g) || repeat('x', 40), '') FROM generate_series(1, 500) AS i) "
    "AS v FROM generate_series(1, 20) AS g"
)
PAGE = (3 * 8192, 8192)  # offset and length
VALUE = (4 * 8192 - 1024, 512)  # within one TOAST chunk: without checksums, the page stays valid


def file_of(cluster, table, *, toast=False, database="shop"):
    column = "reltoastrelid" if toast else "oid"
    statement = f"SELECT pg_relation_filepath({column}) FROM pg_class WHERE oid = '{table}'::regclass"
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)[0][0]


def overwrite(file, offset, length):
    """The shell command that fills a part of a file with ones."""
    ones = rf"head -c {length} /dev/zero | tr '\0' '\377'"
    return f'{ones} | dd of="$PGDATA/{file}" bs=1 seek={offset} conv=notrunc 2>&1'


def change_files(cluster, scripts):
    """Run each node's shell commands while all nodes are stopped."""
    primary = support.primary_of(cluster)
    standbys = [each.name for each in cluster.project.spec.nodes if each.name != primary]
    # A later hint bit, or a replay from an earlier checkpoint, would write an intact page over the damage.
    for database in ("postgres", "shop"):
        support.sql(cluster, primary, "VACUUM (FREEZE, ANALYZE)", database=database)
    support.sql(cluster, primary, "CHECKPOINT")
    check(cluster, Quiet(), contents=False)  # waits for the replay
    for node in (*standbys, primary):
        support.sql(cluster, node, "CHECKPOINT")
        cluster.runtime.stop(node)
    for node, commands in scripts.items():
        support.run_shell_on_node(cluster, node, "; ".join(commands))
    up(cluster, Quiet())


def commands_in(hint):
    """The arguments of each command of haop that a hint names."""
    return [shlex.split(part.partition("haop ")[2]) for part in hint.split("; ") if "haop " in part]
