"""MariaDB, Redis and a second PostgreSQL as services of a test's stack."""

import os
import subprocess
from functools import cache

from haop.system.waiting import wait_until
from tests import checkout
from tests.core.compose.stacks import docker, try_docker

MARIADB_IMAGE = "haop-test-mariadb"
MARIADB = {
    "image": MARIADB_IMAGE,
    "environment": {
        "MYSQL_ROOT_PASSWORD": "of-root",
        "MYSQL_DATABASE": "wiki",
        "MYSQL_USER": "wiki",
        "MYSQL_PASSWORD": "of-wiki",
    },
    "healthcheck": {
        "test": ["CMD", "mariadb", "--defaults-extra-file=/var/lib/mysql/.my-healthcheck.cnf", "--execute=SELECT 1"],
        "interval": "2s",
        "retries": 60,
    },
}
REDIS = {"image": "redis:7", "command": "redis-server --appendonly yes --requirepass 'of redis'"}
POSTGRES = {"image": "postgres:17", "environment": {"POSTGRES_USER": "stats", "POSTGRES_PASSWORD": "of-stats"}}

# Each transfer keeps the sum of both tables, so a copy that is not of one instant has another.
LEDGER = """CREATE TABLE debit (id serial PRIMARY KEY, amount int, scan blob);
    CREATE TABLE credit (id serial PRIMARY KEY, amount int) ENGINE = {engine};
    INSERT INTO debit (amount, scan) VALUES (0, x'00ff270a')"""
TRANSFERS = """while :; do
    echo 'LOCK TABLES debit WRITE, credit WRITE; SET autocommit = 0;
        INSERT INTO debit (amount) VALUES (-5); INSERT INTO credit (amount) VALUES (5); COMMIT; UNLOCK TABLES;'
done | mariadb --user=wiki --password=of-wiki wiki"""
BALANCE = "SELECT sum(amount) + (SELECT sum(amount) FROM credit), max(hex(scan)) FROM debit"


@cache
def build_mariadb():
    argv = ("docker", "build", "--quiet", "--tag", MARIADB_IMAGE, str(checkout.ROOT / "tests/images/mariadb"))
    subprocess.run(argv, env={**os.environ, "DOCKER_BUILDKIT": "0"}, check=True, capture_output=True)


def _when_ready(container, *argv):
    def answer():
        done = try_docker("exec", container, *argv)
        return None if done.returncode or "LOADING" in done.stdout else [done.stdout.strip()]

    try:
        return wait_until(answer, deadline=120, pause=0.5, waiting_for=container)[0]
    except Exception as error:
        error.add_note(try_docker("exec", container, *argv).stderr + try_docker("logs", container).stderr)
        raise


def in_mariadb(container, sql):
    client = ("mariadb", "--host=127.0.0.1", "--user=wiki", "--password=of-wiki", "-BN", "wiki")
    _when_ready(container, *client, "--execute=SELECT 1")
    return docker("exec", container, *client, f"--execute={sql}").strip()


def in_redis(container, *command):
    return _when_ready(container, "redis-cli", "-e", "--pass", "of redis", *command)


def in_postgres(container, sql):
    _when_ready(container, "pg_isready", "--host=127.0.0.1")
    return docker("exec", container, "psql", "-XAtq", "--username=stats", f"--command={sql}").strip()
