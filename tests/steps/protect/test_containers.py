"""Containers as people run them: what `haop protect` adds, refuses and removes."""

import os
import re

import pytest

from tests.conftest import require_image
from tests.core.compose.stacks import build_test_image
from tests.steps.protect.stack import DATA, plain

pytestmark = pytest.mark.timeout(600)


def everything(shop):
    """Return the roles, databases, rules, settings and start time of the server."""
    dump = shop.docker("exec", "-ePGPASSWORD=the-secret-of-shop", shop.container, "pg_dumpall", "-Ushop")
    files = (
        "SELECT pg_read_file(current_setting('hba_file')), pg_read_file('postgresql.auto.conf'), "
        "pg_postmaster_start_time()"
    )
    return re.sub(r"\\(un)?restrict .*", "", dump), shop.sql(files)


def assert_restores(shop):
    orders = shop.write()
    shop.haop("restore-point", "before")
    shop.sql("DROP TABLE orders")
    shop.haop("restore", "cluster", "--to-name", "before", "--yes")
    assert shop.orders() == orders


def test_trust_refuses_nothing_and_undo_leaves_only_the_backups():
    with plain(
        image=require_image(15), environment={"POSTGRES_USER": "shop", "POSTGRES_HOST_AUTH_METHOD": "trust"}
    ) as shop:
        before = everything(shop)
        assert len(shop.protect("--dry-run").splitlines()) <= 20
        assert (everything(shop), shop.project.exists(), shop.repository.exists()) == (before, False, False)

        shop.protect()
        shop.protect()
        for host in ("db", "/var/run/postgresql"):
            login = shop.run(
                "docker", "exec", shop.container, "psql", "-w", "-Uhaop_admin", f"-h{host}", "shop", code=2
            )
            assert "no password supplied" in login.stderr
        shop.docker("exec", shop.container, "sed", "-i", "/haop/d", f"{DATA}/pg_hba.conf")
        shop.sql("SELECT pg_reload_conf()")
        assert shop.problems(3) == ["refuses-haop"]
        shop.haop("up")
        shop.haop("protect", "--undo", "--yes")

        assert everything(shop) == before
        assert [each.name for each in shop.folder.iterdir()] == ["compose.yaml"]
        for kind in (("ps", "--all"), ("volume", "ls"), ("network", "ls"), ("images",)):
            assert f"{shop.name}-ha" not in shop.docker(*kind)
        assert len([*shop.repository.glob("backups/*.info")]) == 1


def test_restart_and_read_only_file_change_nothing_and_their_lines_work(folder):
    rules = folder / "pg_hba.conf"
    rules.write_text("local all all trust\nhost shop shop all scram-sha-256\n")
    command = "postgres -c hba_file=/etc/pg_hba.conf -c wal_level=minimal -c max_wal_senders=0"
    with plain(command=command, volumes=[f"data:{DATA}", f"{rules}:/etc/pg_hba.conf:ro"]) as shop:
        before = everything(shop)
        lines = [line.strip() for line in shop.protect(code=2).splitlines()]
        assert (everything(shop), shop.project.exists(), shop.repository.exists()) == (before, False, False)

        rules.write_text("".join(f"{line}\n" for line in lines if "+haop_roles" in line) + rules.read_text())
        shop.edit(command=f"{command} {next(line for line in lines if line.startswith('-c '))}")
        shop.up()
        shop.protect()
        assert "/etc/pg_hba.conf" in shop.haop("protect", "--undo", "--yes")


def test_alpine_container_of_docker_run():
    with plain(image=build_test_image("musl")) as shop:
        shop.docker("compose", "down")
        run = (
            "run",
            "--detach",
            f"--name={shop.container}",
            "-ePOSTGRES_USER=shop",
            f"-v{shop.name}_data:{DATA}",
            shop.service["image"],
        )
        shop.docker(*run)
        shop.await_server()
        shop.haop("protect", shop.container, "--backup", str(shop.repository), "--yes")
        shop.docker("rm", "--force", shop.container)
        shop.docker(*run)
        shop.await_server()
        shop.await_archive()
        assert_restores(shop)


def test_container_with_another_user_and_a_password_on_its_socket():
    with plain() as shop:
        shop.docker("compose", "down")
        rules = shop.volume() / "pg_hba.conf"
        rules.write_text(rules.read_text().replace("trust", "scram-sha-256"))
        for path in (shop.volume(), *shop.volume().rglob("*")):
            os.chown(path, 1234, 1234)
        shop.edit(user="1234:1234")
        shop.up()
        shop.protect()
        shop.edit(environment={"POSTGRES_USER": "shop", "POSTGRES_PASSWORD": "outdated"})
        shop.up()
        shop.await_archive()
        assert_restores(shop)
        assert {path.stat().st_uid for path in shop.volume().rglob("*")} == {1234}


def test_rules_outside_the_volumes_return_after_a_recreation_and_the_plan_names_a_volume_without_backup():
    """As in Supabase's image, which also keeps the key of its Vault in a volume."""
    start = (
        "mkdir -p /etc/rules && echo secret >/etc/keys/vault.key && { [ -f /etc/rules/hba ] || "
        "printf 'local all all trust\\nhost shop shop all scram-sha-256\\n' >/etc/rules/hba; } && "
        "chown -R postgres /etc/rules && exec docker-entrypoint.sh postgres -c hba_file=/etc/rules/hba"
    )
    with plain(command=["sh", "-c", start], volumes=[f"data:{DATA}", "/etc/keys", "/empty"]) as shop:
        shop.protect()
        shop.up("--force-recreate")
        shop.write()
        shop.await_archive()
        assert shop.problems(0) == []

        shop.haop("protect", "--undo", "--yes")
        assert shop.protect("--dry-run", "--json")["mounts_without_backup"] == ["/etc/keys"]
        assert "only the snapshots of the files save /etc/keys" in shop.protect("--dry-run")


def test_server_that_demands_tls_demands_it_of_haop_too(tmp_path, monkeypatch):
    (tmp_path / "root.crt").write_text("the operator's file for another server")
    monkeypatch.setenv("PGSSLROOTCERT", str(tmp_path / "root.crt"))
    without_tls = (
        "SELECT DISTINCT usename FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) WHERE NOT ssl AND client_port > 0"
    )
    with plain() as shop:
        inside = ("exec", "-upostgres", f"-w{DATA}", shop.container)
        shop.docker(
            *inside, "sh", "-c", "openssl req -new -x509 -nodes -subj /CN=db -out server.crt -keyout server.key"
        )
        shop.docker(*inside, "sed", "-i", "s/^host /hostssl /", "pg_hba.conf")
        shop.sql("ALTER SYSTEM SET ssl = on", "SELECT pg_reload_conf()")
        shop.protect()

        login = "host=db user=haop_replicator replication=true sslmode=disable"
        assert "pg_hba.conf rejects" in shop.run("docker", *inside, "psql", "-w", login, code=2).stderr
        assert shop.sql(without_tls) == ""
        shop.haop("restore-point", "table")
        shop.haop("restore", "table", "--sql-only", "orders", "--to-name", "table", "--yes")
        assert_restores(shop)
        assert shop.problems(0) == []

        shop.sql("ALTER SYSTEM SET ssl = off", "SELECT pg_reload_conf()")
        shop.docker(*inside, "chmod", "400", "pg_hba.conf")
        assert "host  all,replication +haop_roles samenet" in shop.haop("up", code=2)
        shop.docker(*inside, "chmod", "600", "pg_hba.conf")
        shop.haop("up")
        shop.write()
        shop.await_archive()
