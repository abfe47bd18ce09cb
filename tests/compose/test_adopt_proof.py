"""An adoption changes nothing that the application sees; if it would, it is refused or undone."""

import json

from haop.adoption import rules, verification
from haop.system.waiting import wait_until
from tests.compose.application import Stack
from tests.compose.stacks import docker, inspect, leftovers
from tests.guard.conftest import await_primary, await_watching

SHOP = ("POSTGRES_USER: shop, POSTGRES_PASSWORD: secret", "PGUSER: shop, PGPASSWORD: secret")
SETTINGS = "SELECT json_object_agg(name, setting) FROM pg_settings WHERE context = 'user' OR name LIKE 'log\\_%'"
# Of replication, or of the log that haop reads.
NEEDED = {"log_line_prefix", "log_timezone", "log_recovery_conflict_waits", "wal_sender_timeout"}
SURROUNDINGS = """\
    secrets: [name]
    extra_hosts: ["erp.example:127.0.0.9"]
    ulimits: {nofile: 4096}
    mem_limit: 512m
"""
NEIGHBOUR = """\
  other:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: other, POSTGRES_INITDB_ARGS: --no-sync}
    healthcheck: {test: "pg_isready -h localhost", interval: 1s, retries: 120}
secrets:
  name: {file: name.txt}
volumes:
"""
REACH = """
CREATE TEMPORARY TABLE seen (line text);
COPY seen FROM '/import/prices.txt';
COPY seen FROM PROGRAM 'echo "$SHOP_KEY"; getent hosts erp.example | cut -d " " -f 1; date +%Z';
INSERT INTO seen SELECT * FROM dblink('host=other user=postgres password=other', 'SELECT 42') AS other (line text);
INSERT INTO seen SELECT unnest(ARRAY[current_setting('shop.currency'), current_setting('shop.region'),
    current_setting('pg_trgm.similarity_threshold'), timestamptz '2030-01-01 20:00+00'::date::text]);
SELECT string_agg(line, ',') FROM seen
"""
REFUSE_ON_NODES = """
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN
    IF current_setting('cluster_name') <> '' AND session_user = 'shop' THEN RAISE 'not on this server'; END IF; END$$;
CREATE EVENT TRIGGER refuse ON login EXECUTE FUNCTION refuse()
"""


def codes(done):
    return {remark["code"]: remark["message"] for remark in json.loads(done.out)["remarks"]}


def test_application_sees_the_same_server_on_either_node(haop, folder):
    (folder / "name.txt").write_text("shop\n")
    (folder / "import").mkdir()
    (folder / "import/prices.txt").write_text("cheap\n")
    variables = 'POSTGRES_USER_FILE: /run/secrets/name, POSTGRES_PASSWORD: secret, SHOP_KEY: "it\'s secret"'
    stack = Stack(folder, 17, f"{variables}, TZ: Asia/Tokyo, PGTZ: Asia/Tokyo", "PGUSER: clerk, PGPASSWORD: secret")
    stack.edit("work_mem=8MB", "work_mem=8MB -c shop.currency=yen --pg_trgm.similarity_threshold=0.7")
    stack.edit('/data"]\n', f'/data", "./import:/import:ro"]\n{SURROUNDINGS}')
    stack.edit("-U $$POSTGRES_USER ", "")
    stack.edit("\nvolumes:\n", f"\n{NEIGHBOUR}")
    stack.compose("up", "--detach", "--wait")
    for statement in (
        "CREATE ROLE clerk LOGIN SUPERUSER PASSWORD 'secret'; CREATE EXTENSION dblink",
        "\\! echo \"shop.region = 'asia'\" >> $PGDATA/postgresql.conf",
        "ALTER ROLE shop SET work_mem = '1MB'",  # hides the server's value from haop's session
        "SELECT pg_reload_conf()",
    ):
        stack.compose("exec", "-T", "db", "psql", "-U", "shop", "-c", statement)
    stack.edit("PGUSER: clerk", "PGUSER: clerk, PGDATABASE: shop")
    with stack.running():
        settings = json.loads(stack.sql(SETTINGS))
        assert (reach := stack.sql(REACH)) == "cheap,it's secret,127.0.0.9,JST,42,yen,asia,0.7,2030-01-02"

        done = stack.adopt(haop, "--json")
        assert done.code == 0, done
        assert codes(done)["service-keys"].endswith("secrets, ulimits")
        assert "it's secret" not in done.out + done.err + docker("inspect", f"{stack.name}-ha-db1-1")
        for primary in ("db1", "db2"):
            assert stack.await_sql("SHOW cluster_name") == primary
            after = json.loads(stack.sql(SETTINGS))
            assert {name for name in settings if settings[name] != after[name]} <= NEEDED
            assert stack.sql(REACH) == reach
            assert inspect(stack.cluster, primary)["HostConfig"]["Memory"] == 2**29
            if primary == "db1":
                await_watching(stack.cluster)
                stack.cluster.runtime.kill("db1")
                await_primary(stack.cluster, but="db1")

        # The network is another one after this.
        assert haop("down").code == 0
        stack.compose("down", "--timeout", "1")
        haop("up")
        stack.compose("up", "--detach", "--wait")
        assert (done := haop("up")).code == 0, done
        assert stack.sql(REACH) == reach


def test_failures_leave_the_single_container_running(haop, folder, monkeypatch):
    with Stack(folder, 17, *SHOP).running() as stack:

        def assert_as_before():
            assert stack.await_sql("SELECT count(*), current_setting('cluster_name') FROM orders") == "1000|"
            assert stack.sql("SELECT string_agg(rolname, ' ') FROM pg_roles WHERE rolname !~ '^pg_'") == "shop"
            assert not (folder / "compose.override.yaml").exists()
            assert leftovers(f"{stack.name}-ha") == []

        # Only the endpoint needs that folder.
        stack.edit("    restart: always\n", "    restart: always\n    tmpfs: [/etc/haop/endpoint/.haproxy]\n")
        stack.compose("up", "--detach", "--wait")
        started = docker("inspect", "--format", "{{.State.StartedAt}}", f"{stack.name}-db-1")
        refused = stack.adopt(haop)
        assert (refused.code, "haproxy is missing" in " ".join(refused.err.split())) == (2, True), refused
        assert docker("inspect", "--format", "{{.State.StartedAt}}", f"{stack.name}-db-1") == started
        assert sorted(folder.iterdir()) == [stack.file]
        assert_as_before()
        stack.edit("    tmpfs: [/etc/haop/endpoint/.haproxy]\n", "")
        stack.compose("up", "--detach", "--wait")

        assert_rejected_setting_is_named_before_the_old_server_stops(haop, stack, monkeypatch)

        verify, carried, others = verification.verify, rules.carried_settings, []

        def verify_after_another_client(*arguments):
            def reaches_endpoint():
                done = stack.attempt("exec", "-T", "-e", "PGCONNECT_TIMEOUT=6", "app", "psql", "-c", "TRUNCATE orders")
                return None if "Connection refused" in done.stderr else done

            others.append(wait_until(reaches_endpoint, deadline=30, waiting_for="the endpoint to listen"))
            verify(*arguments)

        with monkeypatch.context() as patch:
            patch.setattr(rules, "carried_settings", lambda *given, **named: ({}, carried(*given, **named)[1]))
            patch.setattr(verification, "verify", verify_after_another_client)
            undone = stack.adopt(haop)
        assert (undone.code, "other settings: " in undone.err, "work_mem" in undone.err) == (1, True, True), undone
        assert "timeout expired" in others[0].stderr
        assert_as_before()

        stack.sql(REFUSE_ON_NODES)
        undone = stack.adopt(haop)
        assert (undone.code, "not on this server" in " ".join(undone.err.split())) == (1, True), undone
        assert_as_before()


def assert_rejected_setting_is_named_before_the_old_server_stops(haop, stack, monkeypatch):
    carried, invalid = rules.carried_settings, {"enable_seqscan": "sometimes"}
    started = stack.sql("SELECT pg_postmaster_start_time()")
    with monkeypatch.context() as patch:
        patch.setattr(rules, "carried_settings", lambda *given, **named: (invalid, carried(*given, **named)[1]))
        refused = stack.adopt(haop)
    assert (refused.code, "rehearsal" in refused.err, "enable_seqscan" in refused.err) == (2, True, True), refused
    assert stack.sql("SELECT pg_postmaster_start_time()") == started
    assert leftovers(f"{stack.name}-ha") == []
