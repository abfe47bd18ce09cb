"""An owner removes a library from the adopted service, and deletes its file while the nodes still load it."""

import json
import shutil

from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.guard.conftest import await_primary, await_watching
from tests.hints import follow_hints
from tests.steps.adoption.shop import ROWS, SHOP
from tests.steps.drift.shop import Shop

CARRY = "haop up --carry-edits --yes"
LIBRARIES = "/usr/lib/postgresql/18/lib"
FILE, FOLDER = f'"./myext.so:{LIBRARIES}/myext.so:ro", ', '"./ext:/ext:ro", '


def first_finding(shop):
    return json.loads(shop.attempt("status --json").stdout)["findings"][0]


def strand_primary(stack):
    """Kill the primary, and return its name once its rewind has failed."""
    cluster = stack.cluster
    await_watching(cluster)
    cluster.runtime.kill(old := support.primary_of(cluster))
    await_primary(cluster, but=old)
    wait_until(lambda: cluster.runtime.state(old).needs_rebuild, deadline=120, pause=1, waiting_for="the rewind")
    return old


def test_hints_lead_out_after_a_mounted_library_was_deleted(folder):
    require_compose()
    stack = Stack(folder, 18, *SHOP)
    shop = Shop(stack, None)
    (folder / "ext").mkdir(mode=0o755)
    copy = f"cp {LIBRARIES}/tcn.so /out/myext.so && cp {LIBRARIES}/lo.so /out/ext/other.so"
    docker("run", "--rm", "--volume", f"{folder}:/out", "--entrypoint", "sh", "postgres:18", "-c", copy)
    stack.edit('volumes: ["data:', f'volumes: [{FILE}{FOLDER}"data:')
    stack.edit("-c fsync=off", "-c shared_preload_libraries=pg_stat_statements,/ext/other,myext")
    with stack.running():
        shop.script(f"adopt db --yes --stop-with-stack --first-port {support.free_ports(2)}")
        (library := folder / "myext.so").unlink()
        assert f"{library}:{LIBRARIES}/myext.so was deleted" in shop.script("status")
        old = strand_primary(stack)
        assert f"put {library} back" in first_finding(shop)["hint"]

        stack.edit(FILE, "")
        stack.edit(",myext", "")
        assert str(library) in first_finding(shop)["message"]
        assert follow_hints(folder) == ["up --carry-edits --yes", f"rebuild {old}", f"rebuild {old} --yes"]
        shop.script("up --yes")  # the primary's restart, which a note asks for

        stack.edit(FOLDER, "")
        stack.edit(",/ext/other", "")
        shutil.rmtree(folder / "ext")
        stack.compose("stop", "db")
        stack.attempt("up", "--detach", "db")
        said = shop.script("up", 1)
        assert f"error: the source of the mount {folder}/ext:/ext was deleted" in said
        assert CARRY in said.rpartition("hint:")[2]
        assert f"{folder}/ext:/ext" in first_finding(shop)["message"]
        assert follow_hints(folder) == ["up --carry-edits --yes"]
        assert stack.await_sql(ROWS) == "1000"
