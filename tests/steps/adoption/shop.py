"""An adopted shop, and its owner's routines."""

import json
import shutil
import subprocess
import sys
from contextlib import contextmanager

from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.application import Stack
from tests.guard.conftest import await_healthy, await_primary, await_watching

SHOP = ("POSTGRES_USER: shop, POSTGRES_PASSWORD: secret", "PGUSER: shop, PGPASSWORD: secret")
ROWS = "SELECT count(*) FROM orders"


def findings(haop):
    return {finding["code"]: finding for finding in json.loads(haop("status", "--json").out)["findings"]}


def succeed(haop, *arguments):
    done = haop(*arguments)
    assert done.code == 0, done.out + done.err
    return done


def adopt(stack, *options):
    """Adopt the stack, and return the output. For a module's fixture, which cannot use the fixture `haop`."""

    def haop(*arguments):
        argv = (sys.executable, "-m", "haop", *arguments)
        return subprocess.run(
            argv, cwd=stack.folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )

    done = stack.adopt(haop, *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def fail_over(stack):
    cluster = stack.cluster
    await_healthy(cluster)
    await_watching(cluster)
    cluster.runtime.kill(primary := support.primary_of(cluster))
    await_primary(cluster, but=primary)
    await_healthy(cluster)


@contextmanager
def on_a_folder(folder):
    """A stack with its data in the folder pg."""
    stack = Stack(folder, 17, *SHOP)
    stack.edit('"data:', '"./pg:')
    with stack.running():
        yield stack


def copy(stack, name):
    subprocess.run(("cp", "-a", "pg", name), cwd=stack.folder, check=True)


def put_back(stack, name):
    shutil.rmtree(stack.folder / "pg")
    subprocess.run(("cp", "-a", name, "pg"), cwd=stack.folder, check=True)


def await_put_back(haop):
    found = wait_until(lambda: (now := findings(haop)).get("files-put-back") and now, deadline=60, waiting_for="status")
    assert not [each for each in found.values() if "rebuild" in (each["hint"] or "")]
    return found
