"""The parts of a transaction. Each takes a session and a table, and notes its effects; most harmless ones have none."""

from haop.backup.changes.model import MANY_ROWS
from tests.backup.mistakes.ledger import quoted

ROWS = MANY_ROWS + 200
COLUMNS = "id int NOT NULL, part int NOT NULL, amount int, body text, PRIMARY KEY (id, part)"


def any_table(session, relkinds="rp", *, logged=False):
    """A table that is no partition; a new one if there is none."""
    tables = [table for table in session.tables().values() if table.schema != "public" and table.root == table.oid]
    tables = [table for table in tables if table.relkind in relkinds and (table.is_logged or not logged)]
    if tables:
        return session.rng.choice(tables)
    return create_table(session) if "r" in relkinds else create_partitioned(session)


def named(session, name):
    return next(table for table in session.tables().values() if str(table) == name)


def schemas(session):
    own = "SELECT nspname FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^pg_' ORDER BY oid"
    return [name for (name,) in session.query(own)]


def new_name(session):
    return quoted(session.history.new_name())


def new_qualified_name(session):
    return quoted(session.rng.choice(schemas(session)), session.history.new_name())


def fill(session, table, rows=ROWS):
    """Insert the missing rows of the IDs from 1 to `rows`."""
    missing = f"SELECT generate_series(1, {rows}) EXCEPT SELECT id FROM {table}"
    session.insert(f"INSERT INTO {table} (id, part, amount) SELECT n, n % 3, 0 FROM ({missing}) AS missing (n)")


def create_table(session, kind="TABLE", rows=ROWS):
    name = new_qualified_name(session)
    session.run(f"CREATE {kind} {name} ({COLUMNS})")
    fill(session, name, rows)
    return named(session, name)


def create_partitioned(session):
    """With two levels."""
    top, first, middle, low, high = (new_qualified_name(session) for _ in range(5))
    session.run(f"CREATE TABLE {top} ({COLUMNS}) PARTITION BY LIST (part)")
    session.run(f"CREATE TABLE {first} PARTITION OF {top} FOR VALUES IN (0)")
    session.run(f"CREATE TABLE {middle} PARTITION OF {top} FOR VALUES IN (1, 2) PARTITION BY RANGE (id)")
    session.run(f"CREATE TABLE {low} PARTITION OF {middle} FOR VALUES FROM (0) TO (500)")
    session.run(f"CREATE TABLE {high} PARTITION OF {middle} DEFAULT")
    fill(session, top)
    return named(session, top)


def delete(session, table, condition):
    session.change_rows("deleted", table, condition, f"DELETE FROM {table} WHERE {condition}")


def update(session, table, condition, assignment="amount = amount + 1"):
    session.change_rows("updated", table, condition, f"UPDATE {table} SET {assignment} WHERE {condition}")


def _many_rows(session, table):
    fill(session, table)
    return f"id <= {session.rng.randint(MANY_ROWS, ROWS)}"


def delete_many(session, table):
    delete(session, table, _many_rows(session, table))


def update_many(session, table):
    update(session, table, _many_rows(session, table))


def move_rows(session, table):
    update(session, table, _many_rows(session, table), "part = (part + 1) % 3")


def upsert(session, table):
    condition = _many_rows(session, table)
    insert = f"INSERT INTO {table} (id, part, amount) {{}} ON CONFLICT (id, part) DO UPDATE SET amount = 7"
    session.change_rows(
        "updated", table, condition, insert.format(f"SELECT id, part, 0 FROM {table} WHERE {condition}")
    )
    session.insert(insert.format(f"SELECT max(id) + 1, 0, 0 FROM {table}"))


def truncate(session, table):
    filenode = f"SELECT pg_relation_filenode({table.oid})"
    before = session.query(filenode)
    session.run(f"TRUNCATE {table}")
    # PostgreSQL empties a file of the same transaction in place, and writes no WAL for that of an unlogged table.
    if table.is_logged or session.query(filenode) != before:
        session.note("truncated", table)


def drop(session, table):
    session.run(f"DROP TABLE {table} CASCADE")
    session.note("dropped", table)


def replace_by_copy(session, table):
    copy = session.history.new_name()
    session.run(f"CREATE TABLE {quoted(table.schema, copy)} ({COLUMNS})")
    session.run(f"INSERT INTO {quoted(table.schema, copy)} SELECT id, part, amount FROM {table}")
    drop(session, table)
    session.run(f"ALTER TABLE {quoted(table.schema, copy)} RENAME TO {quoted(table.name)}")


def _alter_columns(session, table, action):
    files = session.files()
    session.run(f"ALTER TABLE {table} {action}")
    session.rewritten_files |= session.files() - files
    session.note("columns-changed", table)


def _added_column(session, table):
    added = f"SELECT attname FROM pg_attribute WHERE attrelid = {table.oid} AND attnum > 4 AND NOT attisdropped"
    if not session.query(added):
        add_column(session, table)
    return quoted(*min(session.query(added)))


def add_column(session, table):
    default = session.rng.choice(["", "DEFAULT 5", "DEFAULT random() * 9"])  # the last one rewrites the table
    _alter_columns(session, table, f"ADD {new_name(session)} int {default}")


def add_fast_default(session, table):
    _alter_columns(session, table, f"ADD {new_name(session)} int DEFAULT 5")


def drop_column(session, table):
    _alter_columns(session, table, f"DROP {_added_column(session, table)}")


def rename_column(session, table):
    _alter_columns(session, table, f"RENAME {_added_column(session, table)} TO {new_name(session)}")


def change_type(session, table):
    _alter_columns(session, table, "ALTER amount TYPE bigint USING amount + 1")


def write_one_row(session, table):
    session.rng.choice([delete, update])(session, table, f"id = {session.rng.randint(1, ROWS)}")


def toast(session, table):
    """The second update deletes over a thousand rows of the TOAST table."""
    fill(session, table)
    update(session, table, "id = 1", "body = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 70000) n)")
    update(session, table, "id = 1", "body = left(body, 9000)")


def lock_rows(session, table):
    session.run(f"LOCK {table}; SELECT FROM {table} FOR UPDATE")


def rename(session, table):
    session.run(f"ALTER TABLE {table} RENAME TO {new_name(session)}")


def move_to_schema(session, table):
    session.run(f"ALTER TABLE {table} SET SCHEMA {quoted(session.rng.choice(schemas(session)))}")


def swap_tables(session, table):
    other, spare = any_table(session), session.history.new_name()
    if other == table:
        other = create_table(session)
    session.run(f"ALTER TABLE {other} SET SCHEMA {quoted(table.schema)}")
    for old, new in ((table.name, spare), (other.name, table.name), (spare, other.name)):
        session.run(f"ALTER TABLE {quoted(table.schema, old)} RENAME TO {quoted(new)}")


def rename_schema(session, table):
    session.run(f"ALTER SCHEMA {quoted(table.schema)} RENAME TO {new_name(session)}")


def swap_schemas(session, _):
    first, second = session.rng.sample(schemas(session), 2)
    for old, new in ((first, "spare"), (second, first), ("spare", second)):
        session.run(f"ALTER SCHEMA {quoted(old)} RENAME TO {quoted(new)}")


def add_index(session, table):
    session.run(f"CREATE INDEX {new_name(session)} ON {table} (amount)")


def add_constraint(session, table):
    session.run(f"ALTER TABLE {table} ADD CONSTRAINT {new_name(session)} CHECK (id > 0)")


def add_foreign_key(session, table):
    """From then on a drop of the table also locks public.parts."""
    session.run(f"ALTER TABLE {table} ADD CONSTRAINT {new_name(session)} FOREIGN KEY (part) REFERENCES parts")


def add_view(session, table):
    session.run(f"CREATE VIEW {new_qualified_name(session)} AS SELECT id FROM {table}")


def grant(session, table):
    session.run(f"GRANT SELECT ON {table} TO PUBLIC; COMMENT ON TABLE {table} IS 'read by all'")


def analyze(session, table):
    session.run(f"ANALYZE {table}")


def reindex(session, _):
    session.run(f"REINDEX TABLE {any_table(session, 'r')}")


def cluster(session):
    table = any_table(session, "r")
    key = (
        f"SELECT relname FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = {table.oid} AND indisprimary"
    )
    session.run(f"CLUSTER {table} USING {quoted(*session.query(key)[0])}")


def scratch_table(session, _):
    table = create_table(session)
    for statement in (update_many, add_column, truncate, drop)[: session.rng.randint(1, 4)]:
        statement(session, table)


def temporary_copy(session, table):
    session.run(f"CREATE TEMPORARY TABLE {new_name(session)} ON COMMIT DROP AS TABLE {table}")


MISTAKES = (
    delete_many, update_many, move_rows, upsert, truncate, drop, replace_by_copy, add_column, drop_column,
    rename_column, change_type,
)  # fmt: skip
HARMLESS = (
    fill, write_one_row, toast, lock_rows, rename, move_to_schema, swap_tables, rename_schema, swap_schemas, add_index,
    add_constraint, add_foreign_key, add_view, grant, analyze, reindex, scratch_table, temporary_copy,
)  # fmt: skip
