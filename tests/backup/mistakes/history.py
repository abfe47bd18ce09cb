"""Runs transactions on a cluster, and keeps their ledger. It prints all SQL, which pytest shows after a failure."""

import itertools
from contextlib import contextmanager
from dataclasses import replace

from haop.backup.changes import names
from haop.model.lsn import Lsn
from tests import support
from tests.backup.mistakes.ledger import Effect, Entry, Moment, Part, Table, quoted

ODD = ("t", "Order Items", 'a"b', "it's", "a.b", "año_日本", "back\\n", "tab\there", "two\nlines", "-$x *%s|,;=", " ")
_IS_CONCURRENT = "relname IN ('orders', 'batch')"
_RELATIONS = """
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'm') AND relpersistence <> 't'"""
_TABLES = f"""
    SELECT c.oid, nspname, relname, relkind, relpersistence = 'p',
        coalesce(pg_partition_root(c.oid)::oid, c.oid), relnamespace
    {_RELATIONS} ORDER BY c.oid"""
# The last column says whether the object can be dropped alone.
_PARTS = """
    SELECT part.oid, kind, nspname, relname, c.oid, name, is_own FROM (
        SELECT oid, 'dropped-constraint', conrelid, conname, coninhcount = 0 AND contype <> 'n' FROM pg_constraint
        UNION ALL SELECT oid, 'dropped-trigger', tgrelid, tgname, NOT tgisinternal AND tgparentid = 0 FROM pg_trigger
        UNION ALL SELECT oid, 'dropped-index', indrelid, relname, NOT (relispartition OR indisprimary)
            FROM pg_index JOIN pg_class ON oid = indexrelid
        UNION ALL SELECT oid, 'dropped-view', oid, NULL, true FROM pg_class WHERE relkind IN ('v', 'm')
    ) AS part (oid, kind, owner, name, is_own)
    JOIN pg_class c ON c.oid = owner JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND relpersistence <> 't' AND (relkind IN ('r', 'p') OR name IS NULL)"""
CREATE_CHECKSUM = """
    CREATE FUNCTION public.checksum(regclass, OUT result text) LANGUAGE plpgsql AS $$ BEGIN
        EXECUTE format('SELECT (count(*), sum(hashtext(t::text)))::text FROM %s t', $1) INTO result;
    END $$"""
# A line for each table, with checksums of its name and its rows.
STATE = f"""
    SELECT concat_ws(' ', c.oid, md5(nspname || relname), public.checksum(c.oid))
    {_RELATIONS} AND relkind = 'r' AND relpersistence = 'p'"""


class Session:
    """A connection, with the effects of its open transaction."""

    def __init__(self, history, database_oid, label):
        self.history, self.rng, self.database_oid, self.label = history, history.rng, database_oid, label
        login = replace(history.cluster.accounts.admin, database=history.databases.get(database_oid, "postgres"))
        self.link = support.connect(history.cluster, history.primary, login)
        self.link.prepare_threshold = None
        self.effects = []
        self.rewritten_files = set()  # by the open transaction: inserts into them look like the rewrite

    def query(self, statement):
        return self.link.execute(statement.encode()).fetchall()

    def run(self, statement):
        print(f"  {self.database_oid} {self.label}: {statement};")
        self.link.execute(statement.encode())

    def tables(self):
        return {row[0]: Table(*row) for row in self.query(_TABLES)}

    def parts(self):
        """By OID, each with whether it can be dropped alone."""
        return {oid: (Part(*values), is_own) for oid, *values, is_own in self.query(_PARTS)}

    def dropped_parts(self, before):
        """Without those of a dropped table, and those that a change of a column's type has created again."""
        after, tables = self.parts(), self.tables()
        names = {(part.kind, part.oid, part.name) for part, _ in after.values()}
        gone = [part for oid, (part, is_own) in before.items() if is_own and oid not in after]
        gone = [part for part in gone if (part.kind, part.oid, part.name) not in names]
        return [part for part in gone if part.name is None or part.oid in tables]

    def files(self):
        return {file for (file,) in self.query("SELECT relfilenode FROM pg_class")}

    def insert(self, statement):
        """Run an INSERT, and note its rows."""
        print(f"  {self.database_oid} {self.label}: {statement};")
        counts = f"""
            WITH new AS ({statement} RETURNING tableoid AS owner) SELECT owner, relfilenode, count(*)
            FROM new JOIN pg_class ON oid = owner WHERE relpersistence = 'p' GROUP BY 1, 2"""
        for oid, file, rows in self.query(counts):
            if file not in self.rewritten_files:
                self.effects.append(Effect("inserted", oid, rows))

    def state(self, condition):
        return frozenset(line for (line,) in self.query(f"{STATE} AND {condition}"))

    def note(self, kind, table):
        self.effects.append(Effect(kind, table.oid))

    def change_rows(self, kind, table, condition, statement):
        """Run a statement that deletes or updates the rows that meet the condition."""
        counts = self.query(f"SELECT tableoid, count(*) FROM {table} WHERE {condition} GROUP BY 1")
        self.run(statement)
        if table.is_logged:
            self.effects += [Effect(kind, oid, rows) for oid, rows in counts]

    @contextmanager
    def savepoint(self, *, released):
        count = len(self.effects)
        self.run("SAVEPOINT s")
        yield
        if not released:
            self.run("ROLLBACK TO s")
            del self.effects[count:]
        self.run("RELEASE s")


class History:
    """Concurrent sessions take turns in one thread, so that a seed repeats the order of their WAL.

    They write to `orders` and `batch`, which the session `main` leaves alone: no session waits for a lock.
    Names are recorded as late as possible: when a name that the ledger needs is about to end without a record.
    """

    def __init__(self, cluster, rng, seed):
        self.cluster, self.rng = cluster, rng
        self.primary = support.primary_of(cluster)
        self.databases = {}  # names by OID
        self.ledger = []
        self.amid_long_transaction = None  # a time
        self.holders = {}  # for each name of a table: whether it was recorded, by the OIDs of database and table
        self._numbers = itertools.count(seed * 10_000)
        self._sessions = {}
        self._recorded, self._needed = set(), set()  # OIDs of database and table, for their current names
        self._catalogues = {}  # the committed tables of each database

    def new_name(self):
        return f"{self.rng.choice(ODD)}{next(self._numbers)}"

    def session(self, database_oid=None, label="main"):
        if (database_oid, label) not in self._sessions:
            self._sessions[database_oid, label] = Session(self, database_oid, label)
        return self._sessions[database_oid, label]

    def disconnect(self):
        while self._sessions:
            self._sessions.popitem()[1].link.close()

    def now(self):
        [(lsn, time)] = self.session().query("SELECT pg_current_wal_insert_lsn()::text, clock_timestamp()")
        return Moment(Lsn.parse(lsn), time)

    def record_names(self):
        print("  -- record the names")
        names.record(self.cluster)
        self._needed.clear()
        for database_oid, tables in self._catalogues.items():
            for table in tables.values():
                self._recorded.add((database_oid, table.oid))
                self.holders[table.schema, table.name][database_oid, table.oid] = True

    def forget_name(self, database_oid, oid):
        """The last entry must lack this table's name."""
        tables = self.ledger[-1].tables
        tables[oid] = tables[oid]._replace(schema=None, name=None)
        self._needed.remove((database_oid, oid))

    @contextmanager
    def transaction(self, database_oid, label="main", *, many=None, prepared=False):
        session = self.session(database_oid, label)
        # Only the commits of `main` are restored. Afterwards its locks would block the query.
        state = session.state(f"NOT {_IS_CONCURRENT}") if label == "main" else frozenset()
        session.effects, session.rewritten_files = [], set()
        parts = session.parts() if label == "main" else {}
        session.run("BEGIN")
        yield session
        parts = session.dropped_parts(parts) if parts else []
        tables = session.tables() if label == "main" else self._catalogues[database_oid]
        if prepared:
            session.run("PREPARE TRANSACTION 'two phases'")
        self._record_ending_names(database_oid, session.effects, tables)
        if parts:
            self.record_names()
        if label == "main":
            state |= self.session(database_oid, "other").state(_IS_CONCURRENT)
        with self._entry(database_oid, session.effects, state, many, parts):
            session.run("COMMIT PREPARED 'two phases'" if prepared else "COMMIT")
        self._set_catalogue(database_oid, tables)

    def create_database(self, options=""):
        name = self.new_database_name()
        self.disconnect()
        self.session().run(f"CREATE DATABASE {quoted(name)} {options}")
        oid = dict(self.session().query("SELECT datname, oid FROM pg_database"))[name]
        self.databases[oid] = name
        self._set_catalogue(oid, self.session(oid).tables())
        self.record_names()  # the WAL does not show which tables the copied files belong to
        return oid

    def new_database_name(self):
        return self.new_name().replace("\n", " ")  # PostgreSQL's own programs refuse a line break there

    def rename_databases(self, *renames):
        """In one transaction; each rename is an OID and a name."""
        for oid, _ in renames:
            self._record_ending_names(oid, [], {})
        self.disconnect()
        statements = []
        for oid, name in renames:
            statements.append(f"ALTER DATABASE {quoted(self.databases[oid])} RENAME TO {quoted(name)}")
            self.databases[oid] = name
        self.session().run("; ".join(statements))

    def drop_database(self, oid):
        self._record_ending_names(oid, [Effect("dropped", table) for table in self._catalogues[oid]], {})
        state = self.session(oid).state("true")
        self.disconnect()
        with self._entry(oid, [Effect("dropped-database")], state, None):
            self.session().run(f"DROP DATABASE {quoted(self.databases[oid])}")
        del self.databases[oid], self._catalogues[oid]

    def _record_ending_names(self, database_oid, effects, later_tables):
        tables = self._catalogues[database_oid]
        roots = {tables[effect.oid].root for effect in effects if effect.oid in tables}
        # The WAL does not tell a materialized view from a table.
        needed = {(database_oid, oid) for oid, table in tables.items() if table.root in roots or table.relkind == "m"}
        ending = {(database_oid, oid) for oid, table in tables.items() if later_tables.get(oid) != table}
        self._needed |= needed - self._recorded
        if self._needed & ending:
            self.record_names()
        self._recorded -= ending

    def _set_catalogue(self, database_oid, tables):
        self._catalogues[database_oid] = tables
        for table in tables.values():
            self.holders.setdefault((table.schema, table.name), {}).setdefault((database_oid, table.oid), False)

    @contextmanager
    def _entry(self, database_oid, effects, state, many, parts=()):
        [(segment,)] = self.session().query("SELECT pg_walfile_name(pg_current_wal_lsn())")
        before = self.now()
        yield
        entry = Entry(
            number=len(self.ledger),
            database=self.databases[database_oid],
            database_oid=database_oid,
            tables=dict(self._catalogues[database_oid]),
            effects=[*effects],
            parts=[*parts],
            many=many,
            timeline=int(segment[:8], 16),
            before=before,
            after=self.now(),
            earlier_state=state,
        )
        print(f"  -- entry {entry.number}, from {before.lsn}")
        self.ledger.append(entry)
