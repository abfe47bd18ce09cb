"""With a PgBouncer in front of the primary, in transaction mode."""

import os
import pwd
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

import pytest

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import REQUIRED
from tests.django.conftest import restore_health
from tests.django.serving import served

CONFIGURATION = """
[databases]
{database} = host=127.0.0.1 port={server}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {folder}/users
pool_mode = transaction
server_login_retry = 0.1
query_wait_timeout = 2
"""


@contextmanager
def pooler(cluster: Cluster, node: str, folder: Path) -> Iterator[int]:
    """Run PgBouncer in front of that node; yields its port."""
    if not (program := shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")):
        (pytest.fail if "pgbouncer" in REQUIRED else pytest.skip)("pgbouncer is not on this machine")
    spec, port = cluster.project.spec, support.free_ports(1)
    folder.mkdir()
    (folder / "users").write_text(f'"{spec.owner}" "{cluster.secrets.database_password}"\n')
    configuration = CONFIGURATION.format(
        database=spec.database, server=cluster.runtime.endpoint(node).port, port=port, folder=folder
    )
    (folder / "pgbouncer.ini").write_text(configuration)
    user_option = () if os.geteuid() else ("-u", "nobody")  # PgBouncer refuses to run as root
    if user_option:
        for path in (folder, *folder.iterdir()):
            os.chown(path, pwd.getpwnam("nobody").pw_uid, -1)
    with subprocess.Popen((program, *user_option, str(folder / "pgbouncer.ini")), stdin=subprocess.DEVNULL) as process:
        try:
            yield port
        finally:
            process.kill()


def test_an_application_works_through_a_pooler(plain: Cluster, folder: Path) -> None:
    """PgBouncer reports a dead server with its own SQLSTATE; and no cursor outlives its transaction."""
    folder.chmod(0o755)
    primary, password = support.primary_of(plain), quote(plain.secrets.database_password, safe="")
    with pooler(plain, primary, folder / "pooler") as port:
        url = f"postgresql://shop:{password}@127.0.0.1:{port}/shop?sslmode=disable&require_auth=scram-sha-256"
        chosen = {"DISABLE_SERVER_SIDE_CURSORS": True}
        with served(plain, environment={"DATABASE_URL": url}, databases=chosen) as site, ThreadPoolExecutor(8) as many:
            for path in ("/", "/report", "/both", "/many", "/async"):
                answers = list(many.map(lambda _, path=path: site.browser().get(path).status, range(24)))
                assert set(answers) == {200}, path
            assert {many.submit(site.browser().post, "/add").result().status for _ in range(24)} == {200}
            support.crash(plain)
            assert site.browser().get("/").status == 503
            restore_health(plain)
            wait_until(
                lambda: site.browser().post("/add").status == 200, deadline=60, waiting_for="writes to come back"
            )
