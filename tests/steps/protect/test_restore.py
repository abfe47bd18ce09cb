"""The whole restore of a protected container, also interrupted; other data, and both ways out."""

import json
import re
import subprocess

import pytest

from haop.core.project import load
from haop.restore import application
from haop.steps.protect import swap
from haop.steps.protect.records import SWAP
from haop.system.waiting import wait_until
from tests.steps.protect.stack import DATA, protected

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def shop():
    with protected() as stack:
        yield stack


def copy_files(source, target):
    subprocess.run(("rsync", "-a", "--delete", f"{source}/", target), check=True)


def test_restore_keeps_old_data_configuration_and_passwords(shop):
    orders = shop.write()
    shop.haop("restore-point", "before")
    shop.sql("SELECT setval('orders_id_seq', 90000)")
    shop.sql("DELETE FROM orders WHERE id > 7", "ALTER SYSTEM SET work_mem = '9MB'", "ALTER ROLE shop PASSWORD 'new'")
    kept = "SELECT rolpassword, pg_postmaster_start_time() FROM pg_authid WHERE rolname = 'shop'"
    before = shop.sql(kept)
    shop.haop("restore", "cluster", "--to-name", "before", code=2)  # nobody has answered the question
    assert shop.sql(kept) == before

    printed = shop.haop("restore", "cluster", "--to-name", "before", "--keep-sequences", "--yes", code=3)
    assert "unknown: the password of shop was changed after the target" in printed
    volume = re.search(r"docker volume rm (\S+)", printed)[1]

    assert shop.sql("SELECT nextval('orders_id_seq')") == "90001"
    assert (shop.orders(), shop.sql("SHOW work_mem")) == (orders, "9MB")
    assert shop.sql(kept).split("|")[0] == before.split("|")[0]
    assert shop.sql("SELECT to_regrole('postgres')") == ""
    assert [*shop.volume().glob("*haop*")] == []
    count = "echo 'SELECT count(*) FROM orders' | postgres --single shop"
    assert 'count = "7"' in shop.docker(
        "run", "--rm", "-upostgres", f"-v{volume}:{DATA}", "postgres:17", "sh", "-c", count
    )


def test_restore_exits_with_0_only_if_the_application_passes_its_health_check(shop, haop, monkeypatch):
    # Docker itself would not repeat the check within the test.
    check = {"test": ["CMD", "psql", "-h", "db", "-U", "shop", "-c", "TABLE reviews"], "interval": "1h"}
    app = {"image": "postgres:17", "init": True, "entrypoint": ["sleep", "infinity"], "healthcheck": check}
    shop.sql("ALTER ROLE shop PASSWORD 'of-the-app'")
    app["environment"] = {"PGPASSWORD": "of-the-app"}
    (shop.folder / "app.yaml").write_text(json.dumps({"services": {"app": app}}))
    compose = ("compose", "-f", "compose.yaml", "-f", "app.yaml")
    shop.docker(*compose, "up", "--detach", "--no-deps", "app")
    monkeypatch.setattr(application, "_RECOVERY_SECONDS", 6)

    def restore(point):
        done = haop("-C", str(shop.project), "restore", "cluster", "--to-name", point, "--yes", "--json")
        outcome = json.loads(done.out)["outcome"]
        return done.code, [remark["message"] for remark in (*outcome["missing"], *outcome["unknown"])]

    try:
        shop.write()
        shop.haop("restore-point", "without-reviews")
        shop.sql("CREATE TABLE reviews ()")
        shop.haop("restore-point", "with-reviews")
        assert restore("without-reviews") == (3, ["the application does not work: app does not pass its health check"])
        assert restore("with-reviews") == (0, [])
    finally:
        shop.docker(*compose, "rm", "--stop", "--force", "--volumes", "app")


class Killed(BaseException):
    pass


@pytest.mark.parametrize(
    ("renames", "is_record_damaged"),
    [(0, False), (33, False), (12, True)],
    ids=["before the first rename", "among the new files", "among the old files with a damaged record"],
)
def test_container_does_not_start_during_the_swap_and_up_ends_it(shop, haop, monkeypatch, renames, is_record_damaged):
    orders, real = shop.write(), swap._run
    shop.haop("restore-point", f"swap-{renames}")
    shop.write()

    def killed_in_swap(runtime, record, *step, **options):
        if step != ("swap",):
            return real(runtime, record, *step, **options)
        mv = f'mv() {{ echo >>/tmp/n; [ "$(wc -l </tmp/n)" -le {renames} ] && command mv "$@"; }}; swap'
        with pytest.raises(Exception, match="exit code 1"):
            real(runtime, record, "eval", mv)
        raise Killed

    monkeypatch.setattr(swap, "_run", killed_in_swap)
    with pytest.raises(Killed):
        haop("-C", str(shop.project), "restore", "cluster", "--to-name", f"swap-{renames}", "--yes")
    if is_record_damaged:
        SWAP.path(load(shop.project)).write_bytes(bytes(100))

    shop.docker("compose", "up", "--detach", "--force-recreate")
    restarts = ("inspect", "--format", "{{.RestartCount}}", shop.container)
    wait_until(lambda: shop.docker(*restarts) != "0", deadline=60, pause=0.3, waiting_for="a failed start")
    log = shop.run("docker", "logs", shop.container)
    assert not re.search("initdb|database system|starting PostgreSQL", log.stdout + log.stderr)
    assert "interrupted" in shop.problems(4)
    assert ("is cancelled" in shop.haop("up")) == (renames == 0)
    assert shop.orders() == (orders + 1 if renames == 0 else orders)
    assert [*shop.volume().glob("*haop*")] == []


def test_ctrl_c_before_the_swap_says_that_nothing_was_restored(shop, haop, monkeypatch):
    real = swap._run

    def interrupted(runtime, record, *step, **options):
        answer = real(runtime, record, *step, **options)
        if step[0] == "fill":
            raise KeyboardInterrupt
        return answer

    monkeypatch.setattr(swap, "_run", interrupted)
    done = haop("-C", str(shop.project), "restore", "cluster", "--latest", "--yes")
    assert (done.code, "nothing was changed" in done.err) == (130, True)
    assert (shop.problems(0), [*shop.volume().glob("*haop*")]) == ([], [])


def test_restore_starts_no_second_server_on_the_volume(shop):
    orders, rescue = shop.write(), f"{shop.name}-rescue"
    shop.haop("restore-point", "rescue")
    shop.docker("compose", "stop")
    shop.docker("run", "--detach", f"--name={rescue}", f"-v{shop.name}_data:{DATA}", "postgres:17")
    assert f"{rescue} runs PostgreSQL" in shop.haop("restore", "cluster", "--to-name", "rescue", "--yes", code=1)
    assert shop.docker("inspect", "--format", "{{.State.Running}}", shop.container) == "false"
    shop.docker("rm", "--force", rescue)
    shop.up()
    shop.haop("up")
    assert shop.orders() == orders


def test_no_backup_expires_beside_new_data(shop):
    orders = shop.write()
    shop.docker("compose", "down", "--volumes")
    shop.up()
    assert "haop protect --accept-data" in shop.haop("up", code=3)
    assert shop.problems(3) == ["other-data"]
    assert "no backup expires" in shop.haop("backup", "prune", code=1)
    assert "haop restore cluster --latest" in shop.haop("restore", "cluster", "--yes", code=2)
    shop.haop("restore", "cluster", "--latest", "--yes")
    assert shop.orders() == orders
    assert int(shop.sql("SELECT nextval('orders_id_seq')")) > 100_000 + orders  # the present values were lost


def test_old_copy_is_found_after_it_has_written_past_the_archive(shop, folder):
    shop.docker("compose", "stop")
    copy_files(shop.volume(), folder / "copy")
    shop.up()
    orders = shop.write()
    shop.await_archive()
    shop.docker("stop", shop.guard)  # the backup service still has the address
    shop.docker("compose", "stop")
    archived = {path.name: path.read_bytes() for path in shop.repository.glob("wal/*.partial")}
    copy_files(folder / "copy", shop.volume())
    shop.up()
    shop.sql("INSERT INTO orders (note) SELECT generate_series(1, 5000)")
    shop.haop("up", code=3)

    assert shop.problems(3) == ["other-data"]
    assert {path.name: path.read_bytes() for path in shop.repository.glob("wal/*.partial")} == archived

    shop.haop("protect", "--accept-data", "--yes")
    assert "set aside" in shop.haop("backup", "list")
    shop.haop("restore", "cluster", "--latest", "--yes")
    assert shop.orders() == orders - 1 + 5000


def test_own_major_upgrade_refuses_a_restore_and_can_be_accepted(shop):
    shop.docker("compose", "down", "--volumes")
    shop.edit(image="postgres:18", volumes=["data:/var/lib/postgresql"])
    shop.up()
    shop.sql("CREATE TABLE orders (id serial)")
    assert shop.problems(3) == ["other-data"]
    assert re.findall(r"hint: .*?: (haop [a-z -]+)", shop.haop("status", code=3))[0] == "haop protect --accept-data"
    assert "has PostgreSQL 18" in shop.haop("restore", "cluster", "--latest", "--yes", code=2)

    shop.haop("protect", "--accept-data", "--yes")
    orders = shop.write()
    shop.docker("compose", "down", "--volumes")
    shop.haop("restore", "cluster", "--latest", "--yes")
    assert shop.orders() == orders
