"""The steps of a history. Each takes the history and a database's OID; every history has all of them."""

from functools import partial

from haop.backup.changes.model import FEW_ROWS, MANY_ROWS
from haop.core.operations.up import up
from tests import support
from tests.backup.mistakes import statements
from tests.backup.mistakes.history import CREATE_CHECKSUM
from tests.backup.mistakes.ledger import Effect, Table, quoted
from tests.backup.mistakes.statements import HARMLESS, MISTAKES, any_table, named, new_name, new_qualified_name
from tests.backup.support import switch_wal
from tests.support import Quiet


def play(history):
    _create_databases(history)
    steps = [*STEPS, *[migration] * 12, *(partial(alone, statement=each) for each in (*MISTAKES, *HARMLESS))]
    history.rng.shuffle(steps)
    steps.insert(history.rng.randrange(10, len(steps) - 10), failover)
    for step in steps:
        database = history.rng.choice([*history.databases])
        step(history, database)
        ordinary_write(history, database)


def _create_databases(history):
    """The second is a copy, so its tables have the same OIDs and file numbers."""
    first = history.create_database()
    history.session(first).run(CREATE_CHECKSUM)
    with history.transaction(first) as session:
        session.run("CREATE TABLE parts (id int PRIMARY KEY); INSERT INTO parts SELECT generate_series(0, 3)")
        for name in ("public.orders", "public.batch"):
            session.run(f"CREATE TABLE {name} ({statements.COLUMNS})")
            statements.fill(session, name)
        for _ in range(2):
            session.run(f"CREATE SCHEMA {new_name(session)}")
            statements.create_table(session)
            statements.create_partitioned(session)
        statements.create_table(session, "UNLOGGED TABLE")
    history.create_database(f"TEMPLATE {quoted(history.databases[first])}")


def _committed_table(history, database, relkinds="rp"):
    with history.transaction(database) as session:
        table = any_table(session, relkinds, logged=True)
        statements.fill(session, table)
    return table


def _run_each(history, database, *texts):
    """Statements that change no rows or columns of an earlier table, each in a transaction of its own."""
    for text in texts:
        with history.transaction(database) as session:
            session.run(text)


def ordinary_write(history, database):
    with history.transaction(database, "other") as session:
        [(oid,)] = session.query("SELECT 'orders'::regclass::oid")
        session.insert("INSERT INTO orders SELECT max(id) + 1, 0, 0 FROM orders")
        statements.write_one_row(session, Table(oid, "public", "orders", "r", is_logged=True, root=oid))


def alone(history, database, statement):
    with history.transaction(database) as session:
        statement(session, any_table(session))
        ordinary_write(history, database)


def migration(history, database):
    rng = history.rng
    with history.transaction(database) as session:
        for statement in rng.sample([*MISTAKES, *HARMLESS], rng.randint(2, 6)):
            if rng.random() < 0.6:
                statement(session, any_table(session))
                continue
            with session.savepoint(released=rng.random() < 0.5):
                statement(session, any_table(session))
                ordinary_write(history, database)
                with session.savepoint(released=rng.random() < 0.5):
                    rng.choice(MISTAKES)(session, any_table(session))
        # Only at the end: the manual says that a later change of that table's columns is not listed.
        if rng.random() < 0.3:
            statements.cluster(session)


def truncate_locked_table(history, database):
    """In a savepoint the new file's record has no transaction ID; after a rewrite there is no new file."""
    table = _committed_table(history, database)
    with history.transaction(database) as session:
        statements.lock_rows(session, table)
        with session.savepoint(released=True):
            statements.truncate(session, table)
        statements.delete_many(session, table)
    with history.transaction(database) as session:
        for statement in (statements.truncate, statements.update_many, statements.analyze):
            statements.change_type(session, table)
            statement(session, table)


def alter_new_partitioned_table(history, database):
    """It has no file, and no list of names has it yet."""
    with history.transaction(database) as session:
        table = statements.create_partitioned(session)
    with history.transaction(database) as session:
        statements.add_column(session, table)


def rollback(history, database):
    session = history.session(database)
    session.run("BEGIN")
    for statement in history.rng.sample(MISTAKES, 3):
        statement(session, any_table(session))
    session.run("ROLLBACK")


def many_savepoints(history, database):
    """PostgreSQL writes a record of its own for each 64 subtransactions."""
    table = _committed_table(history, database)
    rolled_back = history.rng.sample(range(100), 10)
    with history.transaction(database) as session:
        for number in range(100):
            with session.savepoint(released=number not in rolled_back):
                statements.delete(session, table, f"id % 100 = {number}")


def two_phases(history, database):
    with history.transaction(database, prepared=True) as session:
        history.rng.choice(MISTAKES)(session, any_table(session))


def long_transaction(history, database):
    """Neither half has many rows, and the first is two WAL segments before the second."""
    with history.transaction(database, "long") as session:
        table = named(session, quoted("public", "batch"))
        with session.savepoint(released=True):
            statements.update(session, table, "id <= 600")
        for _ in range(2):
            switch_wal(history.cluster)
            migration(history, database)
        history.record_names()
        history.amid_long_transaction = history.now().time
        migration(history, database)
        statements.update(session, table, "id > 600")


def threshold(history, database):
    size, many = history.rng.choice([(12, FEW_ROWS), (100, 64), (600, 512), (5000, MANY_ROWS)])
    with history.transaction(database) as session:
        table = statements.create_table(session, rows=size)
    _run_each(history, database, f"ANALYZE {table}")
    history.record_names()
    for statement, rows in ((statements.update, many - 1), (statements.delete, many)):
        with history.transaction(database, many=many) as session:
            statement(session, table, f"id <= {rows}")
    _few_rows_beside_many(history, database)


def _few_rows_beside_many(history, database):
    """As with a cascading key."""
    with history.transaction(database) as session:
        parent, child = statements.create_table(session, rows=3), statements.create_table(session)
    history.record_names()
    with history.transaction(database) as session:
        statements.delete(session, parent, "id = 1")
        statements.delete(session, child, "true")


def attach_and_detach(history, database):
    top, name = _committed_table(history, database, "p"), new_qualified_name(history.session(database))
    create = f"CREATE TABLE {name} (LIKE {top} INCLUDING CONSTRAINTS INCLUDING INDEXES)"
    rows = f"INSERT INTO {name} (id, part, amount) SELECT generate_series(1, {MANY_ROWS}), 3, 0"
    attach = f"ALTER TABLE {top} ATTACH PARTITION {name} FOR VALUES IN (3)"
    for text in (f"{create}; {rows}", attach, f"ALTER TABLE {top} DETACH PARTITION {name}", attach):
        _run_each(history, database, text)
        with history.transaction(database) as session:
            statements.update(session, named(session, name), "true")
    for statement in (statements.truncate, statements.drop):
        with history.transaction(database) as session:
            statement(session, named(session, name))


def drop_schema(history, database):
    schema = new_name(history.session(database))
    tables = [_committed_table(history, database, relkind) for relkind in "rp"]
    moves = [f"ALTER TABLE {table} SET SCHEMA {schema}" for table in tables]
    _run_each(history, database, f"CREATE SCHEMA {schema}", *moves)
    with history.transaction(database) as session:
        session.run(f"DROP SCHEMA {schema} CASCADE")
        for table in tables:
            session.note("dropped", table)


def temporary_table(history, database):
    create = "CREATE TEMPORARY TABLE scratch (id serial PRIMARY KEY, body text)"
    changes = ("ALTER TABLE scratch ADD more int", "ALTER TABLE scratch ALTER more TYPE text", "TRUNCATE scratch")
    rows = ("INSERT INTO scratch SELECT generate_series(1, 2000)", "DELETE FROM scratch")
    _run_each(history, database, create, *rows, *changes, "DROP TABLE scratch", create)
    history.disconnect()


def view(history, database):
    create = "CREATE OR REPLACE VIEW report AS SELECT id"
    changes = (f"{create}, part FROM orders", "ALTER VIEW report RENAME id TO number")
    _run_each(history, database, f"{create} FROM orders", *changes, "DROP VIEW report")


def materialized_view(history, database):
    create = "CREATE MATERIALIZED VIEW totals AS SELECT id, random() FROM orders; CREATE UNIQUE INDEX ON totals (id)"
    refreshes = ("REFRESH MATERIALIZED VIEW totals", "REFRESH MATERIALIZED VIEW CONCURRENTLY totals")
    _run_each(history, database, create, *refreshes, "DROP MATERIALIZED VIEW totals")


def sequence(history, database):
    changes = ("SELECT nextval('numbers')", "ALTER SEQUENCE numbers RESTART")
    _run_each(history, database, "CREATE SEQUENCE numbers", *changes, "DROP SEQUENCE numbers")


def index(history, database):
    table = _committed_table(history, database)
    drop = f"DROP INDEX {quoted(table.schema, 'amounts')}"
    _run_each(history, database, f"CREATE INDEX amounts ON {table} (amount)", drop)


def copy_and_delete(history, database):
    """COPY writes many rows with one record."""
    with history.transaction(database) as session:
        table = statements.create_table(session)
    with history.transaction(database) as session:
        statements.delete(session, table, "true")
        with session.link.cursor().copy(f"COPY {table} (id, part) FROM STDIN".encode()) as copy:
            for number in range(300):
                copy.write_row((number + 1, 0))
        session.effects.append(Effect("inserted", table.oid, 300))


def drop_parts(history, database, relkind):
    """A rebuilt index is dropped, too, but is no mistake."""
    table = _committed_table(history, database, relkind)
    check, key, trigger, first, second = (quoted(history.new_name()) for _ in range(5))
    _run_each(
        history,
        database,
        f"ALTER TABLE {table} ADD CONSTRAINT {check} CHECK (id > 0)",
        f"ALTER TABLE {table} ADD CONSTRAINT {key} FOREIGN KEY (part) REFERENCES parts",
        f"CREATE TRIGGER {trigger} BEFORE UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION {_TRIGGER_FUNCTION}",
        f"CREATE INDEX {first} ON {table} (amount); CREATE INDEX {second} ON {table} (part)",
    )
    history.record_names()
    history.session(database).run(f"REINDEX TABLE CONCURRENTLY {table}")
    drops = [f"ALTER TABLE {table} DROP CONSTRAINT {name}" for name in (check, key)]
    drops += [
        f"DROP TRIGGER {trigger} ON {table}",
        *(f"DROP INDEX {quoted(table.schema)}.{name}" for name in (first, second)),
    ]
    history.rng.shuffle(drops)
    _run_each(history, database, *drops[:3])
    with history.transaction(database) as session:
        session.run("; ".join(drops[3:]))
        statements.write_one_row(session, any_table(session))


def maintenance(history, database, command):
    """A rewrite removes a fast default from the catalogue of columns. The mistake afterwards is in the new file."""
    table = _committed_table(history, database)
    with history.transaction(database) as session:
        statements.add_fast_default(session, table)
    session.run(command.format(table))
    with history.transaction(database) as session:
        history.rng.choice(MISTAKES)(session, table)


def vacuum_empty_table(history, database):
    """VACUUM truncates the file, and VACUUM FULL replaces it by an empty one, as TRUNCATE does."""
    table = _committed_table(history, database)
    with history.transaction(database) as session:
        statements.delete(session, table, "true")
    session.run(f"VACUUM {table}")
    session.run(f"VACUUM FULL {table}")


def unrecorded_name(history, database):
    """The records before and after the mistake agree on a name that the table did not have then."""
    table = _committed_table(history, database, "r")
    renamed = table._replace(name=history.new_name())
    history.record_names()
    history.cluster.runtime.stop("backup")
    _run_each(history, database, f"ALTER TABLE {table} RENAME TO {quoted(renamed.name)}")
    with history.transaction(database) as session:
        statements.delete_many(session, renamed)
    history.forget_name(database, table.oid)
    _run_each(history, database, f"ALTER TABLE {renamed} RENAME TO {quoted(table.name)}")
    up(history.cluster, Quiet())


def rename_database(history, database):
    history.rename_databases((database, history.new_database_name()))


def swap_databases(history, _):
    (first, first_name), (second, second_name) = history.databases.items()
    history.rename_databases((first, "spare"), (second, first_name), (first, second_name))


def drop_database(history, database):
    strategy = history.rng.choice(["wal_log", "file_copy"])
    copy = history.create_database(f"TEMPLATE {quoted(history.databases[database])} STRATEGY {strategy}")
    migration(history, copy)
    ordinary_write(history, copy)
    history.drop_database(copy)


def failover(history, database):
    """The open transaction gets neither a commit record nor an abort record."""
    cluster, session = history.cluster, history.session(database)
    session.run("BEGIN")
    statements.delete_many(session, any_table(session))
    statements.drop(session, any_table(session))
    ordinary_write(history, database)
    print("  -- failover")
    cluster.runtime.kill(history.primary)
    history.disconnect()
    cluster.engine.failover(None).run(Quiet(), lambda *_, **__: None)
    up(cluster, Quiet())
    history.primary = support.primary_of(cluster)


_TRIGGER_FUNCTION = "suppress_redundant_updates_trigger()"
_COMMANDS = ("VACUUM FULL {}", "VACUUM FULL", "REINDEX TABLE {}", "REINDEX TABLE CONCURRENTLY {}")
STEPS = (
    rollback, many_savepoints, two_phases, long_transaction, threshold, attach_and_detach, drop_schema, temporary_table,
    view, materialized_view, sequence, index, vacuum_empty_table, unrecorded_name, rename_database, swap_databases,
    drop_database, truncate_locked_table, alter_new_partitioned_table, copy_and_delete,
    *(partial(drop_parts, relkind=relkind) for relkind in "rp"),
    *(partial(maintenance, command=command) for command in _COMMANDS),
)  # fmt: skip
