"""An adoption that would change what the application sees is refused or undone."""

import socket

from haop.steps.adoption import rules, verification
from haop.system.waiting import wait_until
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker, leftovers

SHOP = ("POSTGRES_USER: shop, POSTGRES_PASSWORD: secret", "PGUSER: shop, PGPASSWORD: secret")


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

        def rehearse_with_taken_port(cluster, *arguments):  # that is no reason for a refusal
            with socket.create_server(("127.0.0.1", cluster.project.spec.nodes[1].port)):
                rehearse(cluster, *arguments)

        rehearse = verification.rehearse
        with monkeypatch.context() as patch:
            patch.setattr(verification, "rehearse", rehearse_with_taken_port)
            patch.setattr(rules, "carried_settings", lambda *given, **named: ({}, carried(*given, **named)[1]))
            patch.setattr(verification, "verify", verify_after_another_client)
            undone = stack.adopt(haop)
        assert (undone.code, "other settings: " in undone.err, "work_mem" in undone.err) == (1, True, True), undone
        assert "timeout expired" in others[0].stderr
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
