"""The hint of `haop check` repairs damaged tables, and `haop rebuild` does not delete the only good copy."""

import json
import subprocess
import sys
from dataclasses import replace
from functools import partial

import pytest

from haop.core.operations.up import up
from tests import support
from tests.core.postgres.damage import LARGE_ROWS, PAGE, ROWS, change_files, commands_in, file_of, overwrite
from tests.support import Quiet


@pytest.mark.runtimes("local", "hosts")
def test_hint_repairs_nodes_with_damage_in_different_tables(folder, runtime, haop, caplog):
    with support.running(support.make_project(folder / "shop", runtime=runtime)) as shop:
        run = partial(haop, "-C", str(shop.project.root))
        primary, standby = support.primary_of(shop), support.standby_of(shop)
        make = f'CREATE TABLE orders AS {ROWS}; CREATE MATERIALIZED VIEW "Sums" AS {ROWS}'
        support.sql(shop, primary, make, database="shop")
        support.sql(shop, primary, f"CREATE TABLE pages AS {LARGE_ROWS}")
        files = {
            primary: [file_of(shop, "orders")],
            standby: [file_of(shop, '"Sums"'), file_of(shop, "pages", toast=True, database="postgres")],
        }
        change_files(shop, {node: [overwrite(file, *PAGE) for file in own] for node, own in files.items()})
        assert support.primary_of(shop) == primary

        with support.connect(shop, primary, replace(shop.accounts.admin, database="shop")) as writer:
            writer.execute("BEGIN; LOCK TABLE orders IN ROW EXCLUSIVE MODE")  # a busy table is read, too
            done = run("rebuild", standby, "--yes")
        assert (done.code, f"public.orders of shop, and {standby} has the only good copy" in done.err) == (2, True)

        shop.runtime.stop(standby)
        assert run("rebuild", standby, "--yes").code == 2
        done = run("check", "--json")
        assert (done.code, f"{standby} may have the only good copy" in done.out) == (3, True), done
        up(shop, Quiet())

        done = run("check", "--json")
        different = [row for row in json.loads(done.out)["checks"] if row["outcome"] == "different"]
        assert (done.code, len(different)) == (3, 3)
        (hint,) = {row["hint"] for row in different}
        for command in commands_in(hint):
            consent = ["--yes"] if command[0] in {"switchover", "rebuild"} else []
            # A process of its own, because psql replaces it.
            subprocess.run((sys.executable, "-m", "haop", *command, *consent), cwd=shop.project.root, check=True)
        for node in (primary, standby):
            counts = 'SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM "Sums")'
            assert support.sql(shop, node, counts, database="shop") == [(1000, 1000)]
            assert support.sql(shop, node, "SELECT sum(length(v)) FROM pages") == [(20 * 500 * 72,)]

        rebuild_keeps_rows_of_zeroed_pages(shop, run, caplog)


def rebuild_keeps_rows_of_zeroed_pages(shop, run, caplog):
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    zero = f'dd if=/dev/zero of="$PGDATA/{file_of(shop, "orders")}" bs=8192 seek=3 count=1 conv=notrunc 2>&1'
    change_files(shop, {primary: [zero]})
    assert "read all tables" in run("rebuild", standby, "--dry-run").out
    done = run("rebuild", standby, "--yes")
    assert (done.code, f"{standby} has more rows in public.orders of shop" in done.err) == (2, True), done
    assert f"haop rebuild {standby} --accept-loss" in done.err
    assert support.sql(shop, standby, "SELECT count(*) FROM orders", database="shop") == [(1000,)]
    done = run("rebuild", standby, "--yes", "--accept-loss")
    assert (done.code, "tables" in done.out + done.err) == (0, False), done

    with support.connect(shop, primary, replace(shop.accounts.admin, database="shop")) as migration:
        migration.execute("BEGIN; LOCK TABLE orders IN EXCLUSIVE MODE")
        warning = f"public.orders of shop was not read on {primary}"
        done = run("rebuild", standby, "--yes")
        assert (done.code, warning in done.err) == (0, True), done
        shop.runtime.stop(standby)
        assert (run("check").code, warning in caplog.text) == (5, True)

    if shop.runtime.data:  # Patroni rebuilds only a node that runs
        support.run_shell_on_node(shop, standby, 'rm -r "${PGDATA:?}"/*')
        done = run("rebuild", standby, "--dry-run")
        assert (done.code, "read all tables" in done.out) == (0, False), done
