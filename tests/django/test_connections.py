"""What an application may rely on when its connection is replaced, and where connections lead: beside plain Django."""

import json
from pathlib import Path
from typing import Any

import pytest

from haop.cluster import Cluster
from tests import support
from tests.django.serving import served, urls
from tests.django.test_contract import python

BEGIN = """if True:
    import json, os, django; django.setup()
    from django.db import connections, transaction
    from django.db.utils import DatabaseError, OperationalError
    from haop.django import is_outage
    from haop.django.scope import scope
    default = connections["default"]
    def ask(sql, on=default):
        with on.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0] if cursor.description else None
    def end():
        "As an administrator does, or a restart."
        ask(f"SELECT pg_terminate_backend({default.connection.info.backend_pid}, 5000)", connections["legacy"])
    def told(act):
        try:
            return act()
        except Exception as error:
            return [type(error).__name__, is_outage(error)]
"""


def said(cluster: Cluster, script: str, **environment: str) -> Any:
    """What a process of the application prints, as JSON."""
    lines = "\n".join(f"    {line}" for line in script.strip().splitlines())
    done = python(cluster, "-c", BEGIN + lines, **environment)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.fixture(autouse=True)
def _legacy(plain: Cluster) -> None:
    """A second database, for what ends connections of the first."""
    primary = support.primary_of(plain)
    if not support.sql(plain, primary, "SELECT 1 FROM pg_database WHERE datname = 'legacy'"):
        support.sql(plain, primary, "CREATE DATABASE legacy OWNER shop")


@pytest.mark.parametrize(
    "state",
    [
        "SELECT pg_advisory_lock(42)",
        "SET app.tenant = '5'",
        "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY",
        "BEGIN",
    ],
)
def test_what_a_session_has_set_is_not_lost_in_silence(plain: Cluster, state: str) -> None:
    script = f"""
ask("CREATE TEMP TABLE IF NOT EXISTS nothing ()"); default.close()
ask({state!r}); end()
print(json.dumps([told(lambda: ask("SELECT 1")), told(lambda: ask("SELECT 1"))]))
"""
    assert said(plain, script) == [["OperationalError", True], 1]


def test_a_session_that_only_reads_by_its_own_wish_writes_nothing(plain: Cluster) -> None:
    script = """
ask("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY")
print(json.dumps(told(lambda: ask("INSERT INTO samples (name) VALUES ('no') RETURNING id"))))
"""
    assert said(plain, script) == ["InternalError", False]


def test_half_a_transaction_is_not_committed(plain: Cluster) -> None:
    """Without autocommit a transaction is what is sent between two commits."""
    script = """
transaction.set_autocommit(False)
ask("INSERT INTO samples (name) VALUES ('half of two')"); end()
first = told(lambda: ask("INSERT INTO samples (name) VALUES ('half of two')"))
told(lambda: ask("INSERT INTO samples (name) VALUES ('half of two')")); told(transaction.commit)
print(json.dumps([first[0], ask("SELECT count(*) FROM samples WHERE name = 'half of two'", connections["replica"])]))
"""
    assert said(plain, script) == ["OperationalError", 0]


def test_a_read_is_repeated_whose_connection_ended_before_its_answer(plain: Cluster) -> None:
    """If the socket reports its end before anything to read, the driver raises while the query is still under way."""
    script = """
import psycopg
from tests.django.trial.models import Sample
default.ensure_connection()
def ended(generator, **_):
    next(generator)  # sends the query
    end()
    raise psycopg.OperationalError("connection socket closed")
default.connection.wait = ended
print(json.dumps(len(Sample.objects.all()[:1]) <= 1))
"""
    assert said(plain, script) is True


def test_a_server_that_goes_while_somebody_connects_is_not_noticed(plain: Cluster) -> None:
    """Between the driver's connection and what Django makes of it."""
    script = """
real = default.get_new_connection
def dying(parameters):
    default.get_new_connection, made = real, real(parameters)
    ask(f"SELECT pg_terminate_backend({made.info.backend_pid}, 5000)", connections["legacy"])
    return made
default.get_new_connection = dying
print(json.dumps(told(lambda: ask("SELECT 1"))))
"""
    assert said(plain, script) == 1


@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("rows", [0, 1])
def test_a_read_in_chunks_is_whole_though_its_server_goes(plain: Cluster, moment: str, rows: int) -> None:
    """Its cursor is open then, before its first rows are fetched, or after them."""
    script = f"""
from django.db.backends.postgresql.base import ServerSideCursor
from tests.django.trial.models import Sample
fetched, ends = ServerSideCursor.fetchmany, [end]
def fetch(cursor, size):
    if ends and {moment == "before"}: ends.pop()()
    found = fetched(cursor, size)
    if ends: ends.pop()()
    return found
ServerSideCursor.fetchmany = fetch
print(json.dumps([sample.pk for sample in Sample.objects.filter(pk__lte={rows}).iterator()]))
"""
    apps = ["haop.django", "django.contrib.contenttypes", "tests.django.trial"]
    assert len(said(plain, script, TRIAL_SETTINGS=json.dumps({"INSTALLED_APPS": apps}))) == rows


def test_processes_that_are_forked_share_no_connection(plain: Cluster) -> None:
    """As `gunicorn --preload` does with an application that has read something when it was loaded."""
    script = """
ask("SELECT 1"); children = []
for number in range(2):
    if not (child := os.fork()):
        answers = [told(lambda: ask(f"SELECT {number}, pg_sleep(0.001)")) for _ in range(100)]
        os._exit(0 if answers == [number] * 100 else 1)
    children.append(child)
print(json.dumps([[os.waitpid(child, 0)[1] for child in children], told(lambda: ask("SELECT 7"))]))
"""
    assert said(plain, script) == [[0, 0], 7]


def test_what_django_does_not_see_counts_as_a_write(plain: Cluster) -> None:
    script = """
def copied():
    with default.cursor() as cursor, cursor.copy("COPY samples (name) FROM STDIN") as copy:
        copy.write_row(["copied"])
def called():
    with default.cursor() as cursor:
        cursor.callproc("clock_timestamp")
found = []
for act in (copied, called, lambda: ask("EXPLAIN ANALYZE SELECT 1"), lambda: ask("SELECT 1")):
    scope().wrote = False; act(); found.append(scope().wrote)
print(json.dumps(found))
"""
    assert said(plain, script) == [True, True, True, False]


def test_addresses_beside_names_and_a_service_file(plain: Cluster, folder: Path) -> None:
    """A statement that takes a while is no failure there, either."""
    host, _, place = urls(plain)["DATABASE_URL"].partition("@")
    ports = place.partition("/")[0].replace("127.0.0.1:", "")
    told = {
        "host": "db1.invalid,db2.invalid",
        "hostaddr": "127.0.0.1,127.0.0.1",
        "port": ports,
        "dbname": "shop",
        "user": "shop",
        "password": plain.secrets.database_password,
    }
    sleep = 'print(json.dumps(ask("SELECT 1 FROM pg_sleep(4)")))'
    url = f"{host}@db1.invalid,db2.invalid/shop?hostaddr={told['hostaddr']}&port={ports}"
    assert said(plain, sleep, DATABASE_URL=url) == 1
    service = folder / "service.conf"
    service.write_text("[shop]\n" + "".join(f"{key}={value}\n" for key, value in told.items()))
    found = said(
        plain,
        "print(json.dumps(ask('SELECT 1')))",
        DATABASE_URL="postgresql:///?service=shop&port=",
        PGSERVICEFILE=str(service),
    )
    assert found == 1


def test_without_ports_an_outage_is_one(plain: Cluster) -> None:
    url = "postgresql://shop:x@127.0.0.1,127.0.0.1/shop?port=1,"
    script = "print(json.dumps([told(lambda: ask('SELECT 1', connections[one])) for one in ('default', 'replica')]))"
    found = said(plain, script, DATABASE_URL="postgresql://shop:x@127.0.0.2,127.0.0.3/shop")
    assert found == [["OperationalError", True]] * 2, url


def test_a_password_that_is_taken_for_a_port_is_not_told(plain: Cluster) -> None:
    done = python(plain, "-m", "django", "check", DATABASE_URL="postgresql://shop:sec/ret@db1/shop")
    assert "has a port that is not a number" in done.stderr
    assert "sec" not in done.stderr.replace("second", "").replace("secrets", "").replace("section", "")


@pytest.mark.skipif(15 not in support.available(), reason="it needs a libpq that speaks Spanish, of PostgreSQL 15")
def test_a_driver_that_speaks_spanish_knows_a_standby(plain: Cluster) -> None:
    """With libpq as Debian has it; the role is asked for, and not read in what it says."""
    script = """
import locale; locale.setlocale(locale.LC_ALL, "es_ES.UTF-8")
from psycopg import pq
print(json.dumps([pq.__impl__, told(lambda: ask("SELECT 1"))]))
"""
    plain.runtime.kill(support.primary_of(plain))
    assert said(plain, script, PSYCOPG_IMPL="python") == ["python", ["OperationalError", True]]


def test_a_query_that_stood_in_the_way_of_replay_is_asked_of_the_primary(plain: Cluster) -> None:
    old, standby = support.primary_of(plain), support.standby_of(plain)
    support.sql(plain, standby, "ALTER SYSTEM SET max_standby_streaming_delay = '100ms'")
    support.sql(plain, standby, "SELECT pg_reload_conf()")
    try:
        script = """
import threading
from haop.django import use_replica
from tests.django.trial.models import Sample
from tests.django.trial.views import NODE
from django.db.models.expressions import RawSQL
def lock():
    ask("SELECT pg_sleep(1)", connections["legacy"])
    with transaction.atomic():
        ask("LOCK TABLE samples IN ACCESS EXCLUSIVE MODE", connections["default"])
threading.Thread(target=lock).start()
with use_replica():
    row = Sample.objects.annotate(node=NODE, slept=RawSQL("pg_sleep(3)::text", [])).order_by("id")[:1].get()
print(json.dumps(row.node))
"""
        apps = ["haop.django", "django.contrib.contenttypes", "tests.django.trial"]
        assert said(plain, script, TRIAL_SETTINGS=json.dumps({"INSTALLED_APPS": apps})) == old
    finally:
        support.sql(plain, standby, "ALTER SYSTEM RESET max_standby_streaming_delay")
        support.sql(plain, standby, "SELECT pg_reload_conf()")


def test_who_is_connected_goes_on_while_a_server_takes_nobody_else(plain: Cluster) -> None:
    """A balancer that took all of them out at once would make an outage of a busy hour."""
    primary = support.primary_of(plain)
    with served(plain, threads=1) as site:
        assert site.browser().get("/").status == 200
        assert site.browser().get("/report").status == 200
        support.sql(plain, primary, "ALTER ROLE shop CONNECTION LIMIT 1")
        try:
            assert site.browser().get("/").status == 200
            assert site.browser().get("/api/health/ready").status == 200
        finally:
            support.sql(plain, primary, "ALTER ROLE shop CONNECTION LIMIT -1")


def test_without_the_middleware_a_request_is_a_client_of_its_own_all_the_same(plain: Cluster) -> None:
    with served(plain, threads=1, settings={"MIDDLEWARE": []}) as site:
        assert site.browser().get("/report").json["node"] == support.standby_of(plain)
        assert site.browser().get("/slow?seconds=0").json["node"] == support.primary_of(plain)


def test_a_project_without_templates_says_that_the_database_is_away(plain: Cluster) -> None:
    with served(plain, settings={"TEMPLATES": []}) as site:
        plain.runtime.kill(support.primary_of(plain))
        answer = site.browser().post("/save")
    assert (answer.status, b"Nothing was saved" in answer.body) == (503, True)
