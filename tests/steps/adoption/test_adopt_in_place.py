"""`haop adopt db` in a stack's folder: the application's files and its Compose commands keep working."""

import json
import shutil
import subprocess

import psycopg

from haop.application import compose_project
from haop.core.project import load, toml_text
from haop.system.programs import run
from tests import support
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker, try_docker
from tests.guard.conftest import await_healthy


def assert_up_keeps_the_adoption(haop, stack):
    config, adopted = stack.project / "haop.toml", load(stack.project).spec.application
    without = toml_text.with_node_key(config.read_text(), "db1", "volume", None)
    without = toml_text.with_table(without, "endpoint", {"service": None, "stop_with_stack": True})
    with support.replaced_text(config, without):
        done = haop("up", "--yes", "--json")
        assert done.code == 0, done
        hints = [each["hint"] for each in json.loads(done.out)["findings"] if each["code"] == "folder-overruled"]
        assert [each.rpartition("; ")[2] for each in hints] == ["only haop adopt --undo ends the adoption"] * 2
        assert (load(stack.project).spec.application, config.read_text()) == (adopted, without)
        assert stack.sql("SELECT count(*) FROM orders") == "1000"


def test_adopted_stack_works_survives_a_switchover_and_is_undone(haop, folder):
    """The application connects as `postgres` to the database `postgres`; no port is published."""
    login = "PGUSER: postgres, PGPASSWORD: secret"
    with Stack(folder, 17, "POSTGRES_USER: postgres, POSTGRES_PASSWORD: secret", login).running() as stack:
        before, app = stack.file.read_text(), stack.compose("ps", "--quiet", "app")
        shown = haop("adopt", "db", "--dry-run")
        assert ("+     entrypoint:" in shown.out, sorted(folder.iterdir())) == (True, [stack.file]), shown

        done = stack.adopt(haop)
        assert done.code == 0, done
        assert (stack.file.read_text(), stack.compose("ps", "--quiet", "app")) == (before, app)
        assert stack.sql("SHOW work_mem") == "8MB"
        assert docker("port", f"{stack.name}-db-1") == ""
        for command in (("status",), ("check",), ("psql", "-c", "SELECT FROM orders"), ("adopt", "db")):
            assert (done := haop(*command)).code == 0, done
        files = ("--env-file", str(stack.project / ".env"), "--file", str(stack.project / "stack/compose.yaml"))
        docker("compose", *files, "up", "--detach", "--wait")
        assert_up_keeps_the_adoption(haop, stack)
        assert (done := haop("switchover", "--yes")).code == 0, done
        assert stack.sql("INSERT INTO orders VALUES (1001); SHOW cluster_name") == "db2"

        for user in ("root", "postgres"):
            inside = ("exec", "-T", "--user", user, "db")
            assert stack.compose(*inside, "psql", "-U", "postgres", "-Atc", "SELECT count(*) FROM orders") == "1001"
        assert "COPY public.orders" in stack.compose("exec", "-T", "db", "pg_dump", "-U", "postgres")
        assert "ELF" in stack.compose("exec", "-T", "db", "sh", "-c", 'head -c 4 "$(command -v pg_isready)"')
        # So `docker compose pull` works as before; a real pull would need a registry.
        assert json.loads(stack.compose("config", "--format", "json"))["services"]["db"]["image"] == "postgres:17"

        # The user edits compose.yaml and runs `docker compose down --volumes` while the cluster is down.
        stack.file.write_text(
            before.replace("work_mem=8MB", "work_mem=9MB").replace("restart: always", "shm_size: 128m")
        )
        assert (done := haop("down")).code == 0, done
        stack.compose("down", "--volumes", "--timeout", "1")
        absent = haop("up")
        assert (absent.code, "docker compose up --detach db" in absent.out) == (3, True), absent
        stack.compose("up", "--detach", "--wait")
        assert stack.sql("SELECT count(*) FROM orders") == "1001"

        other = stack.attempt("--project-name", f"{stack.name}-tests", "run", "--rm", "db")
        stack.compose("--project-name", f"{stack.name}-tests", "down", "--volumes")
        assert (other.returncode, f"of the Compose project {stack.name}," in other.stderr) == (78, True), other

        # Without the override file, Compose starts neither a second server nor an empty database.
        assert stack.attempt("--file", "compose.yaml", "up", "--detach", "--wait", "db").returncode
        stack.compose("up", "--detach", "--wait")
        assert stack.sql("INSERT INTO orders VALUES (1002); SELECT count(*) FROM orders") == "1002"
        await_healthy(stack.cluster)  # The nodes have restarted with the service.

        older = shutil.copytree(stack.project, folder / "backup" / "older", symlinks=True)
        stack.sql("CREATE UNLOGGED TABLE baskets AS SELECT 1 AS id")
        assert (undone := haop("adopt", "--undo", "--yes")).code == 0, undone
        assert "unlogged tables are empty on a new primary: postgres.public.baskets" in undone.err
        assert stack.sql("SELECT count(*) FROM baskets") == "0"
        assert stack.sql("SELECT count(*), current_setting('work_mem') FROM orders") == "1002|9MB"
        assert stack.sql("SELECT count(*) FROM pg_replication_slots") == "0"
        assert stack.sql("SELECT string_agg(rolname, ' ') FROM pg_roles WHERE rolname !~ '^pg_'") == "postgres"
        assert not (folder / "compose.override.yaml").exists()
        assert docker("volume", "ls", "--quiet", "--filter", f"name={stack.name}-ha") == ""
        assert haop("adopt", "db", "--dry-run").code == 0

        older.rename(stack.project)
        for command in (("status",), ("up",), ("adopt", "db", "--yes")):
            assert ((done := haop(*command)).code, "this adoption was undone" in done.err) == (2, True), done
        shutil.rmtree(stack.project)


def test_adopt_with_built_image_override_quoted_names_and_md5(haop, folder, monkeypatch):
    """The adoption is also interrupted after the old container is removed and before the endpoint starts."""
    port = support.free_ports(1)
    (folder / "Dockerfile").write_text("FROM postgres:18\nRUN touch /built-by-the-user\n")
    theirs = folder / "compose.override.yaml"
    theirs.write_text(
        f"services:\n  db:\n    ports: ['127.0.0.1:{port}:5432'] # mine\n    networks: {{default: {{aliases: [pg]}}}}"
    )
    variables = 'POSTGRES_USER: Shop-Owner, POSTGRES_PASSWORD: "it\'s", POSTGRES_DB: my-shop'
    client = 'PGUSER: Shop-Owner, PGPASSWORD: "it\'s", PGDATABASE: my-shop'
    with Stack(folder, 18, variables, client, image="build: .").running() as stack:
        before = theirs.read_bytes()
        stack.sql('CREATE DATABASE "my-reports"')
        stack.sql("SET password_encryption = md5; CREATE ROLE legacy LOGIN PASSWORD 'old:one'")
        refused = stack.adopt(haop)
        assert (refused.code, "--passfile" in refused.err, stack.project.exists()) == (2, True, False), refused
        (folder / "passwords").write_text("*:*:*:legacy:old\\:one\n")

        def interrupted(*_):
            docker("rm", f"{stack.name}-db-1")
            raise KeyboardInterrupt

        with monkeypatch.context() as patch:
            patch.setattr(compose_project, "start", interrupted)
            failed = stack.adopt(haop, "--passfile", str(folder / "passwords"))
        assert (failed.code, "run the same command again" in failed.err) == (130, True), failed
        assert (done := haop("adopt", "db", "--yes")).code == 0, done

        assert theirs.read_bytes().startswith(before)
        assert (stack.project / ".haop/compose.override.yaml.before-haop").read_bytes() == before
        theirs.write_bytes(before)  # simulates an update of the user's override file
        assert (done := haop("adopt", "db", "--yes")).code == 0, done
        config = stack.project / "haop.toml"
        config.write_text(
            config.read_text()
            .replace("# allow =", "allow =")
            .replace("replica_port = 0", f"replica_port = {support.free_ports(1)}")
        )
        assert "docker compose up --detach db" in " ".join(haop("up").out.split())
        stack.compose("exec", "-T", "db", "test", "-e", "/built-by-the-user")
        stack.project.rename(folder / "away")
        stack.compose("up", "--detach", "--build", "--wait")
        (folder / "away").rename(stack.project)
        as_haproxy = ("exec", "-T", "--user=65534", "--workdir=/etc/haop/endpoint", "db")
        assert "10.0.0.0/24" in stack.compose(*as_haproxy, "sh", "endpoint.sh", "settings")
        stack.compose(*as_haproxy, "sh", "-c", "[ -e private/passfile ] && [ ! -r private/passfile ]")
        assert (done := haop("switchover", "--yes")).code == 0, done
        assert stack.compose("exec", "-T", "app", "psql", "-h", "pg", "-Atc", "SHOW cluster_name") == "db2"
        for database in ("my-reports", "postgres"):
            psycopg.connect(host="127.0.0.1", port=port, user="legacy", password="old:one", dbname=database).close()
        assert "Shop-Owner@" in haop("dsn").out
        assert haop("psql", "-c", "SELECT FROM orders").code == 0
        assert (done := haop("check")).code == 0, done

        with monkeypatch.context() as patch:
            patch.setattr(compose_project, "start", lambda *_: run(("false",)))
            assert haop("adopt", "--undo", "--yes").code == 1
        assert ((done := haop("up")).code, "haop adopt --undo" in done.err) == (2, True), done
        assert (done := haop("adopt", "--undo", "--yes")).code == 0, done
        assert theirs.read_bytes() == before
        assert stack.sql("SELECT count(*) FROM orders") == "1000"
        try_docker(
            "rmi", *docker("images", "--format", "{{.Repository}}:{{.Tag}}", f"haop-adopted-{stack.name}-ha").split()
        )


def test_trust_authentication_is_refused_with_the_lines_to_change(haop, folder):
    variables = "POSTGRES_USER: postgres, POSTGRES_HOST_AUTH_METHOD: trust"
    with Stack(folder, 15, variables, "PGUSER: postgres, PGPASSWORD: secret").running() as stack:
        refused = stack.adopt(haop)
        assert (refused.code, "(host all all all trust)" in refused.err) == (2, True), refused
        assert sorted(folder.iterdir()) == [stack.file]
        (folder / "staging").mkdir()
        (folder / "staging/compose.yaml").write_text("services: {db: {image: 'postgres:15'}}")
        assert haop("-C", "staging", "adopt", "db", "--dry-run").code == 2, "the db of another folder is not meant"
        edit = " ".join(refused.err.split()).partition("then replace trust: ")[2].partition("; in your")[0]
        stack.sql("ALTER ROLE postgres PASSWORD 'secret'")
        subprocess.run(("sh", "-ec", edit), cwd=folder, check=True, stdin=subprocess.DEVNULL)
        stack.file.write_text(stack.file.read_text().replace("HOST_AUTH_METHOD: trust", "PASSWORD: secret"))
        stack.compose("up", "--detach", "--wait")
        assert (done := haop("adopt", "db", "--dry-run")).code == 0, done
