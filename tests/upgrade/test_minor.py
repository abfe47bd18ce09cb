"""`haop upgrade` to other programs of the same major version."""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from haop.clients.docker.base_image import ImageHistory
from haop.system.files import shipped
from haop.upgrade.records import Programs
from tests import support
from tests.conftest import require_bindir, require_image
from tests.upgrade.support import assert_public_keys, current, haop, old_cluster, sql, upgrade, write_programs, writing

# The same PostgreSQL, whose C library has another version and sorts en_US by code points.
_OTHER_ORDER = r"""FROM postgres:15
RUN rm -rf /usr/lib/locale/locale-archive /usr/lib/locale/en_US.utf8 \
 && cp -r /usr/lib/locale/C.utf8 /usr/lib/locale/en_US.utf8 \
 && sed -i 's/ 2\.36\x00/ 2.99\x00/g' /usr/lib/*-linux-gnu/libc.so.6
"""
_TABLES = """SET ROLE shop; SET search_path = public;
    CREATE TABLE ledger (id bigserial PRIMARY KEY, token bigint);
    CREATE TABLE words (id serial PRIMARY KEY, word text UNIQUE, code text COLLATE "C" UNIQUE, doc jsonb UNIQUE);
    CREATE INDEX "Late ones" ON words (id) WHERE word > 'b';
    INSERT INTO words (word) SELECT letter || n FROM unnest('{a,B,c,D}'::text[]) letter, generate_series(1, 500) n"""
_SUSPENDED = """SELECT indexrelid FROM pg_index WHERE NOT indisvalid
    UNION ALL SELECT oid FROM pg_constraint WHERE NOT convalidated"""
_AFFECTED = ["public.words_doc_key", "public.words_word_key", 'public."Late ones"']


def docker(*arguments, stdin=None):
    return subprocess.run(
        ("docker", *arguments), input=stdin, capture_output=True, text=True, check=True
    ).stdout.strip()


def image_id(name):
    return docker("image", "inspect", "--format", "{{.Id}}", name)


class Registry(BaseHTTPRequestHandler):
    """Serves only a manifest: Docker asks for no layers of an image that it has."""

    def do_GET(self):
        kind = "application/vnd.docker.distribution.manifest.v2+json"
        config = {"mediaType": "application/vnd.docker.container.image.v1+json", "size": 1, "digest": self.server.image}
        body = json.dumps({"schemaVersion": 2, "mediaType": kind, "config": config, "layers": []}).encode()
        self.send_response(200 if self.server.image else 404)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Docker-Content-Digest", f"sha256:{hashlib.sha256(body).hexdigest()}")
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def do_HEAD(self):
        self.do_GET()

    def log_message(self, *_):
        pass


@pytest.fixture
def registry():
    """A registry with one floating tag, and two images for it."""
    base, names = require_image(15), [f"haop-test-minor-{os.getpid()}:{each}" for each in ("old", "new")]
    docker("build", "-q", "-t", names[0], "-", stdin=f"FROM {base}\nLABEL test={os.getpid()}\n")
    docker("build", "-q", "-t", names[1], "-", stdin=f"{_OTHER_ORDER}LABEL test={os.getpid()}\n")
    with ThreadingHTTPServer(("127.0.0.1", 0), Registry) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        server.old, server.new = map(image_id, names)
        server.image, server.tag = server.old, f"127.0.0.1:{server.server_port}/postgres:15"
        try:
            docker("pull", server.tag)
            yield server
        finally:
            server.shutdown()
            for image in docker("images", "--quiet", "--filter", f"label=test={os.getpid()}").split():  # newest first
                subprocess.run(("docker", "rmi", "--force", image), capture_output=True, check=False)


@contextmanager
def with_words(image, runtime):
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, postgres=15)
        write_programs(made.project, Programs(15, image=image))
        with support.running(current(made)) as cluster:
            # As an adopted database has it; haop's own locale has no version.
            sql(cluster, "DROP DATABASE shop WITH (FORCE)", "postgres")
            sql(cluster, "CREATE DATABASE shop OWNER shop TEMPLATE template0 LOCALE 'en_US.utf8'", "postgres")
            sql(cluster, _TABLES)
            yield cluster


@pytest.fixture
def floating(registry):
    with with_words(registry.tag, "compose") as cluster:
        yield cluster


def on_each(cluster, statement):
    return [support.sql(cluster, node.name, statement, database="shop") for node in cluster.project.spec.nodes]


def starts(cluster):
    return on_each(cluster, "SELECT pg_postmaster_start_time()")


def images(cluster):
    return [cluster.runtime.containers(node.name).inspect(node.name)["Image"] for node in cluster.project.spec.nodes]


def findings(cluster):
    done = subprocess.run(
        (sys.executable, "-m", "haop", "-C", cluster.project.root, "status", "--json"),
        capture_output=True,
        check=False,
    )
    return {each["code"] for each in json.loads(done.stdout)["findings"]}


def assert_sorted(cluster):
    sql(cluster, "CREATE EXTENSION IF NOT EXISTS amcheck SCHEMA public")
    for index in _AFFECTED:
        sql(cluster, f"SELECT public.bt_index_check('{index}'::regclass, true)")
    stale = "SELECT datname FROM pg_database WHERE datcollversion <> pg_database_collation_actual_version(oid)"
    assert (sql(cluster, stale), sql(cluster, _SUSPENDED)) == ([], [])


def test_floating_tag_with_another_order_forgets_no_index(registry, floating):
    cluster, before = floating, starts(floating)
    assert "nothing is new" in haop(cluster, "upgrade").stdout
    registry.image = None
    assert "cannot pull" in haop(cluster, "upgrade", code=2).stderr

    registry.image = registry.new
    plan = upgrade(cluster, "--check")["plan"]
    assert (plan["restart"], plan["image_id"]) == (["db1", "db2"], registry.new)
    (change,) = (each for each in plan["collations"] if each["database"] == "shop")
    assert (change["from"], change["to"], change["indexes"]) == ("2.36", "2.99", _AFFECTED)
    assert "public.words_word_key" in haop(cluster, "upgrade", code=2).stderr  # nobody agrees
    assert (image_id(registry.tag), starts(cluster)) == (registry.old, before)

    haop(cluster, "upgrade", "--yes", code=1, interrupt=("fail", "restart db2"))
    assert sql(cluster, _SUSPENDED) == []

    with writing(cluster) as ledger:
        haop(cluster, "upgrade", "--yes", code=-9, interrupt=("kill", "rebuild the indexes"))
        ledger.await_write()
    ledger.assert_whole(cluster)
    assert [*images(cluster), image_id(registry.tag)] == [registry.new] * 3
    assert "upgrade-interrupted" in findings(cluster)
    assert "not complete" in haop(cluster, "upgrade", "--to", "18", "--yes", code=2).stderr
    # The wrong index would miss words, and so accept them a second time.
    found = """SELECT count(*) FROM public.words AS wanted
        WHERE EXISTS (SELECT FROM public.words WHERE word = wanted.word OFFSET 0)"""
    assert on_each(cluster, found) == [[(2000,)]] * 2
    added = "INSERT INTO public.words (word) SELECT word FROM public.words ON CONFLICT DO NOTHING"
    with pytest.raises(Exception, match="haop_upgrade_is_rebuilding_an_index"):
        sql(cluster, added)

    # A duplicate from earlier damage keeps one index from being rebuilt.
    sql(cluster, "UPDATE pg_index SET indisunique = false WHERE indexrelid = 'public.words_word_key'::regclass")
    ((constraint,),) = sql(cluster, "SELECT conname FROM pg_constraint WHERE conname ~ '^haop_upgrade'")
    sql(
        cluster, f"ALTER TABLE public.words DROP CONSTRAINT {constraint}; INSERT INTO public.words (word) VALUES ('a1')"
    )
    sql(cluster, "UPDATE pg_index SET indisunique = true WHERE indexrelid = 'public.words_word_key'::regclass")
    before = starts(cluster)
    assert "words_word_key" in haop(cluster, "upgrade", "--yes", code=1).stderr.rpartition("not rebuilt")[2]
    assert starts(cluster) == before
    sql(cluster, "DELETE FROM public.words WHERE id > 2000")

    # The way back: the catalog still has the old version, but two indexes have the new order.
    assert upgrade(cluster, "--image", registry.old)["plan"]["restart"] == ["db1", "db2"]
    assert images(cluster) == [registry.old] * 2
    assert_sorted(cluster)
    assert "upgrade-interrupted" not in findings(cluster)


@pytest.mark.quick
@pytest.mark.parametrize("folder_name", ["patroni", "endpoint", "pgbouncer"])
def test_own_steps_of_an_image_begin_where_its_lineage_expects(folder_name):
    stage = (shipped("compose") / folder_name / "Dockerfile").read_text().rpartition("FROM $BASE")[2]
    steps = tuple(line for line in stage.splitlines()[1:] if not line.startswith("#"))
    base = ImageHistory(("a",), ("ADD", "USER 0", "RUN make"))
    assert ImageHistory(("a", "b"), base.steps + steps).is_built_on(base)


@pytest.mark.timeout(1200)  # it builds Patroni's image twice
@pytest.mark.runtimes("hosts")
def test_patroni_follows_a_moved_tag(registry, runtime):
    with with_words(registry.tag, runtime) as cluster:
        before, built = starts(cluster), cluster.engine.image
        old = image_id(built)

        registry.image = registry.new
        assert registry.old[:19] in haop(cluster, "upgrade", code=2).stderr  # nobody agrees
        haop(cluster, "up", "--yes")
        assert (image_id(registry.tag), image_id(built), starts(cluster)) == (registry.old, old, before)

        with writing(cluster) as ledger:
            standby = "db2" if support.primary_of(cluster) == "db1" else "db1"
            haop(cluster, "upgrade", "--yes", code=1, interrupt=("fail", f"restart {standby}"))
            assert "upgrade-interrupted" in findings(cluster)
            assert upgrade(cluster)["plan"]["restart"] == [*{"db1", "db2"} - {standby}]
            ledger.await_write()
        ledger.assert_whole(cluster)
        assert images(current(cluster)) == [image_id(built)] * 2 != [old] * 2
        assert image_id(registry.tag) == registry.new
        assert sql(cluster, "SELECT min(word) FROM public.words") == [("B1",)]
        assert_sorted(cluster)
        assert upgrade(cluster)["plan"] is None
        assert not {"upgrade-interrupted", "images-differ"} & findings(cluster)


def test_other_programs_on_processes():
    with old_cluster("local", 15, guard=True) as cluster, support.folder() as folder:
        sql(cluster, _TABLES)
        bindir, before = require_bindir(15), starts(cluster)
        assert upgrade(cluster)["plan"] is None
        assert "Dump and restore the cluster?" in haop(cluster, "upgrade", "--by-dump", code=2).stderr
        assert "--to 18" in haop(cluster, "upgrade", "--bindir", str(require_bindir(18)), code=2).stderr

        # PostgreSQL finds its other files relative to its programs.
        copy = folder / bindir.relative_to("/")
        shutil.copytree(bindir, copy)
        for option in ("--pkglibdir", "--sharedir"):
            source = subprocess.check_output((bindir / "pg_config", option), text=True).strip()
            (link := folder / source.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(source)
        sql(cluster, "CREATE UNLOGGED TABLE public.baskets AS SELECT 1 AS id")
        checked = upgrade(cluster, "--to", "15", "--bindir", str(copy), "--check")
        assert "unlogged tables are empty on a new primary: shop.public.baskets" in str(checked["warnings"])
        assert checked["plan"]["restart"] == ["db1", "db2"]
        assert_public_keys("upgrade", checked)
        assert starts(cluster) == before

        haop(cluster, "upgrade", "--bindir", str(copy), "--yes", code=1, interrupt=("fail", "restart db2"))
        assert upgrade(cluster)["plan"]["restart"] == ["db1"]
        assert on_each(cluster, "SELECT setting FROM pg_config WHERE name = 'BINDIR'") == [[(str(copy),)]] * 2

        # As a package manager does: another build in the same place.
        server = (copy / "postgres").read_bytes()
        (copy / "postgres").unlink()
        (copy / "postgres").write_bytes(server.replace(b", compiled by ", b", Compiled by "))
        (copy / "postgres").chmod(0o755)
        with writing(cluster) as ledger:
            assert upgrade(cluster)["plan"]["restart"] == ["db1", "db2"]
            ledger.await_write()
        ledger.assert_whole(cluster)
        assert on_each(cluster, "SELECT version() LIKE '%Compiled by%'") == [[(True,)]] * 2
        support.destroy(current(cluster))  # while its programs exist
