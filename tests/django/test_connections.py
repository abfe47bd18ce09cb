"""The kit's guarantees when a connection is replaced, and which server a connection reaches."""

import json
from pathlib import Path
from typing import Any

import pytest

from haop.core.cluster import Cluster
from tests import support
from tests.django.scripts import python
from tests.django.serving import served, urls

BEGIN = """if True:
    import json, os, django; django.setup()
    from django.db import connections, transaction
    from django.db.utils import DatabaseError, OperationalError
    from haop.django import is_outage
    from haop.django.scope import scope
    default = connections["default"]
    def query(sql, on=default):
        with on.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0] if cursor.description else None
    def terminate_backend():
        "Terminate the backend of `default`, as an administrator or a restart does."
        query(f"SELECT pg_terminate_backend({default.connection.info.backend_pid}, 5000)", connections["legacy"])
    def outcome(act):
        try:
            return act()
        except Exception as error:
            return [type(error).__name__, is_outage(error)]
"""


def run_script(cluster: Cluster, script: str, **environment: str) -> Any:
    """Run the script in a Django process; returns the JSON that it prints."""
    lines = "\n".join(f"    {line}" for line in script.strip().splitlines())
    done = python(cluster, "-c", BEGIN + lines, **environment)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.fixture(autouse=True)
def _legacy(plain: Cluster) -> None:
    """A second database, from which the tests terminate connections to the first."""
    primary = support.primary_of(plain)
    if not support.sql(plain, primary, "SELECT 1 FROM pg_database WHERE datname = 'legacy'"):
        support.sql(plain, primary, "CREATE DATABASE legacy OWNER shop")


@pytest.mark.parametrize(
    "state",
    [
        "SELECT pg_advisory_lock(42)",
        "BEGIN",
    ],
)
def test_lost_session_state_raises_once(plain: Cluster, state: str) -> None:
    script = f"""
query("CREATE TEMP TABLE IF NOT EXISTS nothing ()"); default.close()
query({state!r}); terminate_backend()
print(json.dumps([outcome(lambda: query("SELECT 1")), outcome(lambda: query("SELECT 1"))]))
"""
    assert run_script(plain, script) == [["OperationalError", True], 1]


def test_partial_transaction_is_not_committed(plain: Cluster) -> None:
    """Without autocommit a transaction is what is sent between two commits."""
    script = """
transaction.set_autocommit(False)
query("INSERT INTO samples (name) VALUES ('half of two')"); terminate_backend()
first = outcome(lambda: query("INSERT INTO samples (name) VALUES ('half of two')"))
outcome(lambda: query("INSERT INTO samples (name) VALUES ('half of two')")); outcome(transaction.commit)
print(json.dumps([first[0], query("SELECT count(*) FROM samples WHERE name = 'half of two'", connections["replica"])]))
"""
    assert run_script(plain, script) == ["OperationalError", 0]


def test_read_is_retried_if_its_connection_is_lost(plain: Cluster) -> None:
    """If the socket reports its end before anything to read, the driver raises while the query is still under way."""
    script = """
import psycopg
from tests.django.trial.models import Sample
default.ensure_connection()
def ended(generator, **_):
    next(generator)  # sends the query
    terminate_backend()
    raise psycopg.OperationalError("connection socket closed")
default.connection.wait = ended
print(json.dumps(len(Sample.objects.all()[:1]) <= 1))
"""
    assert run_script(plain, script) is True


def test_connection_lost_during_setup_is_replaced(plain: Cluster) -> None:
    """The backend is terminated after the driver has connected, and before Django sets up the connection."""
    script = """
real = default.get_new_connection
def dying(parameters):
    default.get_new_connection, made = real, real(parameters)
    query(f"SELECT pg_terminate_backend({made.info.backend_pid}, 5000)", connections["legacy"])
    return made
default.get_new_connection = dying
print(json.dumps(outcome(lambda: query("SELECT 1"))))
"""
    assert run_script(plain, script) == 1


@pytest.mark.parametrize(("moment", "rows"), [("before", 1), ("after", 0), ("after", 1)])
def test_server_side_cursor_read_survives_a_lost_connection(plain: Cluster, moment: str, rows: int) -> None:
    """The connection is lost while the cursor is open: before the first fetch, or after it."""
    script = f"""
from django.db.backends.postgresql.base import ServerSideCursor
from tests.django.trial.models import Sample
fetched, ends = ServerSideCursor.fetchmany, [terminate_backend]
def fetch(cursor, size):
    if ends and {moment == "before"}: ends.pop()()
    found = fetched(cursor, size)
    if ends: ends.pop()()
    return found
ServerSideCursor.fetchmany = fetch
print(json.dumps([sample.pk for sample in Sample.objects.filter(pk__lte={rows}).iterator()]))
"""
    apps = ["haop.django", "django.contrib.contenttypes", "tests.django.trial"]
    assert len(run_script(plain, script, TRIAL_SETTINGS=json.dumps({"INSTALLED_APPS": apps}))) == rows


def test_forked_processes_share_no_connection(plain: Cluster) -> None:
    """As `gunicorn --preload` does with an application that has read something when it was loaded."""
    script = """
query("SELECT 1"); children = []
for number in range(2):
    if not (child := os.fork()):
        answers = [outcome(lambda: query(f"SELECT {number}, pg_sleep(0.001)")) for _ in range(100)]
        os._exit(0 if answers == [number] * 100 else 1)
    children.append(child)
print(json.dumps([[os.waitpid(child, 0)[1] for child in children], outcome(lambda: query("SELECT 7"))]))
"""
    assert run_script(plain, script) == [[0, 0], 7]


def test_copy_and_callproc_count_as_writes(plain: Cluster) -> None:
    script = """
def copied():
    with default.cursor() as cursor, cursor.copy("COPY samples (name) FROM STDIN") as copy:
        copy.write_row(["copied"])
def called():
    with default.cursor() as cursor:
        cursor.callproc("clock_timestamp")
found = []
for act in (copied, called, lambda: query("EXPLAIN ANALYZE SELECT 1"), lambda: query("SELECT 1")):
    scope().wrote = False; act(); found.append(scope().wrote)
print(json.dumps(found))
"""
    assert run_script(plain, script) == [True, True, True, False]


def test_hostaddr_and_service_file_are_supported(plain: Cluster, folder: Path) -> None:
    """A long statement is no failure with these, either."""
    host, _, place = urls(plain)["DATABASE_URL"].partition("@")
    ports = place.partition("/")[0].replace("127.0.0.1:", "")
    parameters = {
        "host": "db1.invalid,db2.invalid",
        "hostaddr": "127.0.0.1,127.0.0.1",
        "port": ports,
        "dbname": "shop",
        "user": "shop",
        "password": plain.secrets.database_password,
    }
    sleep = 'print(json.dumps(query("SELECT 1 FROM pg_sleep(4)")))'
    url = f"{host}@db1.invalid,db2.invalid/shop?hostaddr={parameters['hostaddr']}&port={ports}"
    assert run_script(plain, sleep, DATABASE_URL=url) == 1
    service = folder / "service.conf"
    service.write_text("[shop]\n" + "".join(f"{key}={value}\n" for key, value in parameters.items()))
    found = run_script(
        plain,
        "print(json.dumps(query('SELECT 1')))",
        DATABASE_URL="postgresql:///?service=shop&port=",
        PGSERVICEFILE=str(service),
    )
    assert found == 1


def test_outage_is_detected_with_default_ports(plain: Cluster) -> None:
    url = "postgresql://shop:x@127.0.0.1,127.0.0.1/shop?port=1,"
    script = (
        "print(json.dumps([outcome(lambda: query('SELECT 1', connections[one])) for one in ('default', 'replica')]))"
    )
    found = run_script(plain, script, DATABASE_URL="postgresql://shop:x@127.0.0.2,127.0.0.3/shop")
    assert found == [["OperationalError", True]] * 2, url


def test_password_parsed_as_a_port_is_not_printed(plain: Cluster) -> None:
    done = python(plain, "-m", "django", "check", DATABASE_URL="postgresql://shop:sec/ret@db1/shop")
    assert "has a port that is not a number" in done.stderr
    assert "sec" not in done.stderr.replace("second", "").replace("secrets", "").replace("section", "")


@pytest.mark.skipif(
    15 not in support.installed_majors(), reason="it needs a libpq that speaks Spanish, of PostgreSQL 15"
)
def test_standby_is_recognised_with_localised_libpq(plain: Cluster) -> None:
    """With Debian's libpq: the kit queries the role, and does not parse the error message."""
    script = """
import locale; locale.setlocale(locale.LC_ALL, "es_ES.UTF-8")
from psycopg import pq
print(json.dumps([pq.__impl__, outcome(lambda: query("SELECT 1"))]))
"""
    plain.runtime.kill(support.primary_of(plain))
    assert run_script(plain, script, PSYCOPG_IMPL="python") == ["python", ["OperationalError", True]]


def test_recovery_conflict_is_retried_on_the_primary(plain: Cluster) -> None:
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
    query("SELECT pg_sleep(1)", connections["legacy"])
    with transaction.atomic():
        query("LOCK TABLE samples IN ACCESS EXCLUSIVE MODE", connections["default"])
threading.Thread(target=lock).start()
with use_replica():
    row = Sample.objects.annotate(node=NODE, slept=RawSQL("pg_sleep(3)::text", [])).order_by("id")[:1].get()
print(json.dumps(row.node))
"""
        apps = ["haop.django", "django.contrib.contenttypes", "tests.django.trial"]
        assert run_script(plain, script, TRIAL_SETTINGS=json.dumps({"INSTALLED_APPS": apps})) == old
    finally:
        support.sql(plain, standby, "ALTER SYSTEM RESET max_standby_streaming_delay")
        support.sql(plain, standby, "SELECT pg_reload_conf()")


def test_connection_limit_keeps_the_application_ready(plain: Cluster) -> None:
    """A load balancer that removed all instances at once would turn a busy hour into an outage."""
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


def test_requests_have_separate_state_without_the_middleware(plain: Cluster) -> None:
    with served(plain, threads=1, settings={"MIDDLEWARE": []}) as site:
        assert site.browser().get("/report").json["node"] == support.standby_of(plain)
        assert site.browser().get("/slow?seconds=0").json["node"] == support.primary_of(plain)


def test_503_page_works_without_template_settings(plain: Cluster) -> None:
    with served(plain, settings={"TEMPLATES": []}) as site:
        plain.runtime.kill(support.primary_of(plain))
        answer = site.browser().post("/save")
    assert (answer.status, b"Nothing was saved" in answer.body) == (503, True)
