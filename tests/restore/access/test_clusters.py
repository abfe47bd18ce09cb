"""Passwords and settings in the whole restore of an adopted stack, and of a cluster of `haop init`."""

import json
import time

import pytest

from tests import support
from tests.backup.support import archived, take_backup, write
from tests.findings import assert_outcome, backup_disk
from tests.restore.access.support import OWN, deploy, logs_in, messages
from tests.restore.machine.machines import remove
from tests.steps.protect.stack import plain

pytestmark = pytest.mark.timeout(900)


def test_adopted_roles_get_the_passwords_of_the_containers():
    with plain() as stack:
        stack.sql("CREATE ROLE wiki LOGIN PASSWORD 'of-the-target'")
        deploy(stack, "shop", OWN)
        stack.haop(
            "adopt",
            "db",
            "--first-port",
            str(support.free_ports(2)),
            "--backup",
            str(stack.repository),
            "--no-backup-files",
            "--yes",
        )
        try:
            # The database's own variable keeps the first password of shop, as it does in most stacks.
            for role in ("shop", "wiki"):
                stack.haop("restore-point", role)
                stack.haop("psql", "--superuser", "-c", f"ALTER ROLE {role} PASSWORD 'rotated'")
                deploy(stack, role, "rotated")

                outcome = stack.haop("restore", "cluster", "--to-name", role, "--yes", "--json", code=3)["outcome"]

                assert logs_in(stack, role, "rotated")
                assert f"the password of {role} was changed" in messages(outcome, "notes")
                assert (outcome["missing"], [remark["check"] for remark in outcome["unknown"]]) == ([], ["deployment"])
                stack.haop("up")
                assert logs_in(stack, role, "rotated")
        finally:
            remove(stack)


def test_plan_of_own_cluster_names_what_differs_and_nothing_else(haop):
    with archived("local") as cluster:
        where = ("-C", str(cluster.project.root))

        def sql(*statements):
            return [support.sql(cluster, support.primary_of(cluster), statement) for statement in statements]

        def plan():
            return haop(*where, "restore", "cluster", "--to-name", "good", "--dry-run", "--json")

        sql("CREATE ROLE wiki LOGIN PASSWORD 'first'", "CREATE ROLE gone")
        write(cluster, 1, 10)
        sql("TABLE pg_authid", "TABLE pg_db_role_setting")  # the first reader writes hint bits
        time.sleep(1)
        take_backup(cluster)
        time.sleep(1)  # the times of files have whole seconds
        write(cluster, 11, 11)
        assert haop(*where, "restore-point", "good").code == 0
        write(cluster, 12, 20)
        assert "temporary copy" not in plan().err
        assert_outcome(haop(*where, "up"), cluster, backup_disk(cluster))
        assert json.loads(plan().out)["preflight"]["notes"] == []

        sql("ALTER ROLE shop PASSWORD 'mistake'", "ALTER ROLE wiki PASSWORD 'second' NOLOGIN", "DROP ROLE gone")
        sql("CREATE ROLE young", "ALTER ROLE shop SET statement_timeout = '1ms'", "ALTER SYSTEM SET work_mem = '9MB'")
        planned = messages(json.loads(plan().out)["preflight"], "notes")
        done = haop(*where, "restore", "cluster", "--to-name", "good", "--yes", "--json")

        assert planned.splitlines() == [
            "the role gone was dropped after the target, and comes back with its password of then",
            "the role wiki goes back to LOGIN; today it has NOLOGIN",
            "the role young was created after the target, and no longer exists afterwards",
            "the setting statement_timeout of the role shop goes back to no value; today it has '1ms'",
            "the setting work_mem of ALTER SYSTEM gets no value from the backup; today it has '9MB'",
            "the password of shop was changed after the target; the role gets the one in haop's .env",
            (
                "the password of wiki was changed after the target, and no container of the application has it; "
                "the role gets the target's"
            ),
        ]
        assert planned in messages(json.loads(done.out)["outcome"], "notes")
        assert sql("SHOW work_mem", "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'wiki'") == [
            [("4MB",)],
            [(True,)],
        ]
        assert haop(*where, "psql", "-c", "SELECT").code == 0
