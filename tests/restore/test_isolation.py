"""A copy runs none of production's jobs, and reaches none of its foreign servers."""

import pytest

from haop.clients.postgres.binaries import installation
from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import await_archived, cleaned_up, take_backup, with_repository
from tests.conftest import OLDEST, require

# The job runs at each start of the server. The foreign table leads back to production.
PRODUCTION = """
    CREATE EXTENSION pg_cron SCHEMA pg_catalog; CREATE EXTENSION postgres_fdw SCHEMA public;
    CREATE EXTENSION dblink SCHEMA public;
    CREATE TABLE public.ticks (folder text DEFAULT current_setting('data_directory'));
    CREATE TABLE public.invoices (id int);
    SELECT cron.schedule('@reboot', 'INSERT INTO public.ticks DEFAULT VALUES');
    CREATE SERVER billing FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'shop');
    CREATE USER MAPPING FOR PUBLIC SERVER billing OPTIONS (user 'postgres', password '{password}');
    CREATE FOREIGN TABLE public.billed (id int) SERVER billing OPTIONS (table_name 'invoices')"""
WRITES = (
    "INSERT INTO public.billed VALUES (1)",
    "SELECT public.dblink_exec('billing', 'INSERT INTO public.invoices VALUES (2)')",
)
TICKS = "SELECT folder FROM public.ticks WHERE folder LIKE '%staging%'"


def on_primary(cluster, statement):
    return support.sql(cluster, support.primary_of(cluster), statement, database="shop")


def test_copy_is_isolated_while_it_is_a_rehearsal(haop, folder):
    if not (installation(require(OLDEST)).bindir.parent / "lib" / "pg_cron.so").exists():
        pytest.skip(f"postgresql-{OLDEST}-cron is not installed")
    parameters = {"shared_preload_libraries": "pg_cron", "cron.database_name": "shop"}
    made = support.make_project(folder / "shop", postgres=OLDEST, parameters=parameters)
    with support.running(with_repository(made, folder / "backups", "times = []\naccept_same_disk = true")) as shop:
        on_primary(
            shop, PRODUCTION.format(port=shop.project.spec.nodes[0].port, password=shop.secrets.postgres_password)
        )
        on_primary(shop, "ALTER SYSTEM SET max_worker_processes = 6")
        take_backup(shop)
        await_archived(shop)

        done = haop("-C", "shop", "copy", str(folder / "staging"), f"--first-port={support.free_ports(2)}")

        with cleaned_up(folder / "staging") as staging:
            assert done.code == 0, done
            for statement in WRITES:
                with pytest.raises(HaopError, match="reaches no other server"):
                    on_primary(staging, statement)
            assert haop("-C", "staging", "up", "--yes").code == 0
            assert on_primary(staging, TICKS) == []
            assert on_primary(shop, "TABLE public.invoices") == []

            config = folder / "staging/haop.toml"
            config.write_text(config.read_text().replace("rehearsal = true", ""))
            assert (done := haop("-C", "staging", "up", "--yes")).code == 0, done

            for statement in WRITES:
                on_primary(staging, statement)
            assert on_primary(shop, "TABLE public.invoices") == [(1,), (2,)]
            wait_until(lambda: on_primary(staging, TICKS), deadline=90, waiting_for="the job")
            for node in ("db1", "db2"):
                assert support.sql(staging, node, "SHOW max_worker_processes") == [("6",)]
