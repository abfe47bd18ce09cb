"""Random mistakes of several commits, a migration and later writes: both commands give the model's result."""

import random
import time
from collections import Counter, defaultdict

import pytest

from haop.backup.changes import listing
from haop.backup.changes.model import Kind
from haop.backup.commit import CommitRange
from haop.restore.rows.chosen.runs import PAUSE
from tests.backup.support import take_backup
from tests.conftest import SEED
from tests.restore.rows import model
from tests.restore.rows.model import Reference, Rules
from tests.restore.rows.support import SKIP
from tests.support import Quiet
from tests.tiers.versions import OLDEST

pytestmark = pytest.mark.ci

HISTORIES = 24  # each in a schema of its own, so that two recoveries serve them all
TABLES = """
    CREATE TABLE teams (
        id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        name text NOT NULL, lead int, stock int DEFAULT 5, legacy int, updated_at timestamptz DEFAULT now()
    );
    CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN new.updated_at = clock_timestamp(); RETURN new; END';
    CREATE TRIGGER touch BEFORE UPDATE ON teams FOR EACH ROW EXECUTE FUNCTION touch();
    CREATE TABLE members (
        id serial PRIMARY KEY, team int NOT NULL REFERENCES teams ON DELETE CASCADE,
        mentor int REFERENCES members ON DELETE SET NULL ON UPDATE CASCADE, email text UNIQUE,
        profile json, spot point, score numeric, doubled numeric GENERATED ALWAYS AS (score * 2) STORED
    );
    ALTER TABLE teams ADD FOREIGN KEY (lead) REFERENCES members
        ON DELETE SET NULL ON UPDATE CASCADE DEFERRABLE INITIALLY DEFERRED;
    CREATE TABLE shifts (
        member int REFERENCES members ON DELETE CASCADE ON UPDATE CASCADE, day int, hours int, PRIMARY KEY (member, day)
    ) PARTITION BY RANGE (day);
    CREATE TABLE early PARTITION OF shifts FOR VALUES FROM (0) TO (2);
    CREATE TABLE late PARTITION OF shifts DEFAULT;
    CREATE TABLE notes (
        id serial UNIQUE, member int, day int, body text,
        FOREIGN KEY (member, day) REFERENCES shifts ON DELETE CASCADE ON UPDATE CASCADE
    )"""
# The new column gets its value as in Django, which drops the default at once.
MIGRATION = """
    ALTER TABLE teams RENAME stock TO seats; ALTER TABLE teams DROP legacy; ALTER TABLE shifts ALTER hours TYPE bigint;
    ALTER TABLE notes ADD color text DEFAULT 'plain'; ALTER TABLE notes ALTER color DROP DEFAULT"""
KEYS = {"teams": ("id",), "members": ("id",), "shifts": ("member", "day"), "notes": ("id",)}
RULES = Rules(
    [
        Reference("teams", ("lead",), "members"),
        Reference("members", ("team",), "teams"),
        Reference("members", ("mentor",), "members"),
        Reference("shifts", ("member",), "members"),
        Reference("notes", ("member", "day"), "shifts"),
    ],
    [("members", "email")],
)


class Writer:
    """Draws statements. They choose rows by a seeded hash, and one that violates a constraint does nothing."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.serial = 100
        self.counter = "stock"

    def fresh(self):
        self.serial += 1
        return self.serial

    def pick(self, table, columns="id"):
        return f"(SELECT {columns} FROM {table} ORDER BY md5(concat({self.fresh()}, {columns})) LIMIT 1)"

    def some(self, key="id"):
        return f"abs(hashtext(concat({self.random.random()}, {key}))) % {self.random.choice((2, 3, 6))} = 0"

    def insert(self, table, *, email=None, day=None):
        number = self.fresh()
        profile = self.random.choice(("NULL", f"'{{\"n\":  {number}}}'"))
        return {
            "teams": f"INSERT INTO teams (name, lead) VALUES ('t{number}', {self.pick('members')})",
            "members": "INSERT INTO members (team, mentor, email, profile, spot, score) VALUES "
            f"({self.pick('teams')}, {self.pick('members')}, 'e{email or number}', {profile}, point({number}, 1), 1.0)",
            "shifts": f"INSERT INTO shifts VALUES ({self.pick('members')}, {number if day is None else day}, {number})",
            "notes": f"INSERT INTO notes (member, day, body) SELECT *, 'n{number}' FROM "
            f"{self.pick('shifts', 'member, day')} AS shift",
        }[table]

    def fill(self, scale=1):
        yield from (self.insert("teams") for _ in range(4 * scale))
        yield from (self.insert("members", email=number) for number in range(1, 12 * scale + 1))
        yield "UPDATE teams SET lead = id * 2"
        yield from (self.insert("shifts", day=self.random.randrange(4)) for _ in range(20 * scale))
        yield from (self.insert("notes") for _ in range(12 * scale))

    def any(self, *, is_later):
        draw, number = self.random, self.fresh()
        choices = [
            f"DELETE FROM teams WHERE id = {self.pick('teams')}",
            f"DELETE FROM members WHERE id = {self.pick('members')}",
            f"DELETE FROM shifts WHERE {self.some('member, day')}",
            f"UPDATE teams SET name = 'u{number}' WHERE {self.some()}",
            f"UPDATE members SET team = {self.pick('teams')}, score = NULL WHERE {self.some()}",
            f"UPDATE members SET mentor = {self.pick('members')} WHERE {self.some()}",
            f"UPDATE members SET profile = '[{number}]', spot = point({number}, 2) WHERE {self.some()}",
            f"UPDATE members SET score = {draw.choice(('1.00', 'score + 1'))} WHERE {self.some()}",
            f"UPDATE members SET email = concat('f{number}-', id) WHERE {self.some()}",
            f"UPDATE members SET id = {number} WHERE id = {self.pick('members')}",
            f"UPDATE shifts SET hours = {number} WHERE {self.some('member, day')}",
            f"UPDATE shifts SET day = {number} WHERE (member, day) = {self.pick('shifts', 'member, day')}",
            f"UPDATE notes SET body = NULL WHERE {self.some()}",
            *map(self.insert, KEYS),
        ]
        step = f"UPDATE teams SET {self.counter} = {self.counter} {'+' if is_later else '-'} 1"
        choices += [f"{step}{'' if is_later else f', legacy = {number}'} WHERE id % 3 > 0"] * 3
        if is_later:  # these take keys that the mistake may have freed
            choices += [self.insert("members", email=draw.randint(1, 12)) for _ in range(3)]
            choices += [self.insert("shifts", day=draw.randrange(4)) for _ in range(3)]
        return draw.choice(choices)

    def mistake(self, commit, *, truncates):
        """Yield the statements of the mistake's commit with that number."""
        if not truncates:
            yield from (self.any(is_later=False) for _ in range(self.random.randint(1, 3)))
        elif commit:
            yield from map(self.insert, self.random.sample([*KEYS][:2] * 3, self.random.randrange(4)))
        else:
            yield "TRUNCATE teams, members, shifts, notes RESTART IDENTITY"

    def click(self, team):
        """Yield the commits with which an application deletes a team: some children first, and the rest by cascade."""
        members = f"SELECT id FROM members WHERE team = {team}"
        for table, condition in (("notes", f"member IN ({members})"), ("shifts", f"member IN ({members})")):
            for _ in range(self.random.randrange(3)):
                yield f"DELETE FROM {table} WHERE {condition} AND {self.some('member, day')}"
        for _ in range(self.random.randrange(3)):
            yield f"DELETE FROM members WHERE id = ({members} ORDER BY id LIMIT 1)"
        yield f"DELETE FROM teams WHERE id = {team}"


def script(statements_by_schema):
    return "; ".join(
        f"SET search_path = {schema}; DO $$ BEGIN "
        + " ".join(f"BEGIN {each}; EXCEPTION WHEN integrity_constraint_violation THEN END;" for each in statements)
        + " END $$"
        for schema, statements in statements_by_schema.items()
    )


def state(database, schema):
    found = {}
    for table, key in KEYS.items():
        texts = "jsonb_object_agg(key, value) FILTER (WHERE key <> 'doubled') FROM json_each_text(to_json(whole))"
        rows = database.sql(f"SELECT (SELECT {texts}) FROM {schema}.{table} AS whole")
        found[table] = {tuple(row[name] for name in key): row for (row,) in rows}
    return found


def migrated(earlier):
    """A state as `MIGRATION` leaves it."""
    teams = {key: {**row, "seats": row["stock"]} for key, row in earlier["teams"].items()}
    for row in teams.values():
        del row["stock"], row["legacy"]
    return earlier | {"teams": teams, "notes": {key: row | {"color": "plain"} for key, row in earlier["notes"].items()}}


def listed(database, restored, suffix):
    """The rows of all histories in the undo's tables with that suffix, as pairs of table and key."""
    tables = database.sql(
        f"SELECT tablename FROM pg_tables WHERE schemaname = '{restored}' AND tablename ~ '_{suffix}$'"
    )
    found = Counter()
    for (name,) in tables:
        table = name.split("_")[0].replace("early", "shifts").replace("late", "shifts")
        columns = ", ".join(f"{column}::text" for column in KEYS[table])
        keys = database.sql(f"SELECT {columns} FROM {restored}.{name}")
        found.update((table, key) for key in keys)
    return found


def back_up_with_other_table(database):
    """Each recovery then replays WAL of a table whose file it has left out."""
    database.write("CREATE TABLE public.other AS SELECT generate_series(1, 20000) AS id")
    take_backup(database.cluster)
    database.write("DELETE FROM public.other WHERE id % 500 = 0")
    time.sleep(PAUSE.total_seconds() + 0.5)  # A delete in the same seconds might belong to the mistake.


def with_every_kind_of_write(database, commits):
    """The tables in which some commits have deleted, inserted and updated rows, as pairs of schema and name."""
    span, tables = CommitRange.parse(commits), defaultdict(set)
    with listing.between(database.cluster, span.first, span.last, Quiet()) as found:
        for change in (change for each in found for change in each.changes):
            tables[change.kind].add(change.table)
    return tables[Kind.DELETED] & tables[Kind.INSERTED] & tables[Kind.UPDATED]


@pytest.mark.parametrize("shared", [OLDEST], ids="pg{}".format, indirect=True, scope="module")
def test_undo_equals_the_model(shop):
    """Only pg_waldump's format and a session's settings differ between versions. `test_undo.py` has the newest."""
    writers = {f"h{number}": Writer(f"{SEED} {number}") for number in range(HISTORIES)}
    truncating, migrating = [*writers][::4], [*writers][::3]

    def states():
        return {schema: state(shop, schema) for schema in writers}

    def later_work(statements):
        shop.write(
            script({name: [each.any(is_later=True) for _ in range(statements)] for name, each in writers.items()})
        )

    shop.write("; ".join(f"CREATE SCHEMA {schema}; SET search_path = {schema}; {TABLES}" for schema in writers))
    shop.write(script({schema: writer.fill() for schema, writer in writers.items()}))
    back_up_with_other_table(shop)
    before = states()
    first, _, last = (
        shop.commit(script({name: each.mistake(n, truncates=name in truncating) for name, each in writers.items()}))
        for n in range(3)
    )
    commits, after = f"{first}..{last}", states()
    later_work(4)
    for name in migrating:
        shop.write(f"SET search_path = {name}; {MIGRATION}")
        before[name], after[name], writers[name].counter = migrated(before[name]), migrated(after[name]), "seats"
    later_work(4)
    prepared = shop.prepare(commits, "--with-other-commits")
    later_work(2)
    live, mixed = states(), with_every_kind_of_write(shop, commits)
    expected = {
        name: model.undo(
            RULES,
            before[name],
            after[name],
            live[name],
            truncated=KEYS if name in truncating else (),
            doubtful={table for schema, table in mixed if schema == name},
        )
        for name in writers
    }
    conflicts = Counter(place for each in expected.values() for place in each.conflicts)
    assert len(conflicts) > 10

    assert "there are conflicts, so nothing was undone" in prepared.run(code=1)
    assert states() == live
    announced = listed(shop, prepared.schema, "conflicts")

    assert f"conflicts skipped: {conflicts.total()}" in prepared.run(*SKIP)
    for name, each in expected.items():
        assert state(shop, name) == each.state, name
        assert shop.sql(f"SELECT id FROM {name}.members WHERE doubled IS DISTINCT FROM score * 2") == []
    assert listed(shop, prepared.schema, "conflicts") == announced == conflicts
    old_values = Counter(place for each in expected.values() for place in each.old_values)
    assert listed(shop, prepared.schema, "old_values") == old_values
    for name in truncating:
        ((number,),) = shop.sql(f"INSERT INTO {name}.teams (name) VALUES ('next') RETURNING id")
        assert number > max(int(key) for (key,) in before[name]["teams"])


@pytest.mark.parametrize("shared", [OLDEST], ids="pg{}".format, indirect=True, scope="module")
def test_restore_of_rows_equals_the_model(shop):
    writer = Writer(f"{SEED} rows")
    shop.write(TABLES)
    shop.write(script({"public": writer.fill(scale=6)}))
    back_up_with_other_table(shop)
    teams = writer.random.sample(range(1, 25), 12)

    def delete(chosen):
        """Delete teams, and return the states before and after, and the command for their rows."""
        before = state(shop, "public")
        shop.write("; ".join(f"BEGIN; {each}; COMMIT" for team in chosen for each in writer.click(team)))
        time.sleep(PAUSE.total_seconds() + 0.5)  # Work in the same seconds might belong to the mistake.
        return before, state(shop, "public"), ["restore", "rows", "teams", "--where", f"id IN {tuple(chosen)}", "--yes"]

    before, after, command = delete(teams[:6])
    shop.write(f"UPDATE teams SET stock = stock + 1 WHERE {writer.some()}; {MIGRATION}")
    writer.counter = "seats"
    expected = model.undo(RULES, migrated(before), migrated(after), state(shop, "public"))
    shop.haop(*command)
    assert state(shop, "public") == expected.state

    ((target,),) = shop.sql("SELECT clock_timestamp()::text")
    before, after, command = delete(teams[6:])
    (taken, *_) = (row["email"] for key, row in before["members"].items() if key not in after["members"])
    shop.write(script({"public": [writer.any(is_later=True) for _ in range(12)]}))
    # This comes last, so that no random statement takes the conflict away.
    shop.write(script({"public": [writer.insert("members", email=taken[1:])]}))
    expected = model.undo(RULES, before, after, state(shop, "public"))
    shop.haop(*command, "--to-time", target, "--skip-conflicts", code=3)
    assert state(shop, "public") == expected.state
