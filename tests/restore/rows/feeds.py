"""A feed reader's tables, and the commands with which tests restore rows."""

import json
import shlex

PAUSE = 2.5  # longer than a pause within a run of deletes
FEEDS = """
    CREATE TABLE users (id serial PRIMARY KEY, name text UNIQUE NOT NULL);
    CREATE TABLE tokens (id serial PRIMARY KEY, owner int NOT NULL REFERENCES users ON DELETE CASCADE);
    CREATE TABLE feeds (id serial PRIMARY KEY, owner int NOT NULL REFERENCES users ON DELETE CASCADE, title text);
    CREATE TABLE entries (id serial PRIMARY KEY, feed int NOT NULL REFERENCES feeds ON DELETE CASCADE, body text);
    CREATE TABLE enclosures (entry int NOT NULL REFERENCES entries ON DELETE CASCADE,
        url text NOT NULL, UNIQUE (entry, url));
    CREATE TABLE shares (id serial PRIMARY KEY, entry int REFERENCES entries ON DELETE SET NULL, note text);
    INSERT INTO users (name) VALUES ('ana'), ('ben');
    INSERT INTO tokens (owner) VALUES (1), (1), (2);
    INSERT INTO feeds (owner, title) VALUES (1, 'news'), (2, 'sport');
    INSERT INTO entries (feed, body) SELECT 1 + n % 2, E'line\\t\\\\N\\n' || n FROM generate_series(1, 20) AS n;
    INSERT INTO enclosures SELECT id, 'a.mp3' FROM entries;
    INSERT INTO shares (entry) VALUES (2), (3)"""
OF_FEEDS = ("users", "tokens", "feeds", "entries", "enclosures", "shares")


def restore(database, table, condition, *options, code=0):
    """Run the command, and return its screen on one line."""
    where = ["--where", condition] if condition else []
    printed = database.haop("restore", "rows", table, *where, *options, "-d", database.name, "--yes", code=code)
    return " ".join(printed.split())


def follow(database, *words, code):
    """Run a command, and then its next step, which must succeed."""
    printed = database.haop(*words, "--yes", "--json", code=code)
    step = json.loads(printed[printed.index("{\n") :])["outcome"]["next_step"]
    return database.haop(*shlex.split(step.partition(": haop ")[2]), "--yes")


def in_turn(database, *statements):
    """Commit each statement on its own, without pauses."""
    database.write("; ".join(f"BEGIN; {each}; COMMIT" for each in statements))
