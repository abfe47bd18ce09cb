"""The advice of `haop status` and `haop doctor` for a default adoption, copied from a terminal of 80 columns."""

import json
import os
import re
import sys
from pathlib import Path

from haop.core.project import toml_text
from tests import terminal
from tests.core.compose.application import Stack
from tests.core.compose.stacks import try_docker
from tests.monitoring.receiver import Receiver

SHOP = ("POSTGRES_USER: shop, POSTGRES_PASSWORD: first", "PGUSER: shop, PGPASSWORD: first")
ADVISED = {"application-superuser", "checksums-off", "image-floating", "unlogged-table"}


def shell(stack, command):
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return terminal.run(f"set -e; {command}", stack.folder, {**os.environ, "PATH": path})


def copied(screen, pattern):
    found = re.search(pattern, screen)
    assert found, screen
    return found[0]


def diagnosis(haop):
    document = json.loads(haop("doctor", "--json").out)
    protected = {name for name, answer in document["protection"].items() if answer["protected"]}
    return {check["code"] for check in document["checks"] if check["findings"]}, protected


def test_each_fix_ends_its_finding_and_the_application_works(folder, haop, request):
    stack = Stack(folder, 17, *SHOP)
    stack.edit(" -c fsync=off", "")
    with stack.running(), Receiver().running() as receiver:
        stack.sql('CREATE UNLOGGED TABLE "My Cart" (id serial)')
        assert stack.adopt(haop).code == 0
        assert diagnosis(haop)[0] >= ADVISED
        screen = shell(stack, "haop doctor")
        terminal.assert_fits(screen)
        assert "ends the connections once: haop up --yes" in " ".join(screen.split())

        shell(stack, copied(screen, r"haop psql .*ordinary_role.*"))
        shell(stack, copied(screen, r"haop psql .*SET LOGGED.*"))
        if tagging := re.search(r"docker tag \S+ (\S+);", screen):  # for an image from no registry
            shell(stack, tagging[0])
            request.addfinalizer(lambda: try_docker("image", "rm", tagging[1]))
        config, env = (folder / copied(screen, rf"\S+/{name}") for name in ("haop.toml", r"\.env"))
        (backups := folder / "backups").mkdir()
        text = config.read_text().replace('image = "postgres:17"', copied(screen, r'image = "\S+"'))
        text = toml_text.with_table(text, "backup", {"repository": str(backups), "accept_same_disk": True})
        config.write_text(f"{text}\n[notify]\n")
        env.write_text(f"{env.read_text()}NOTIFY_URLS={receiver.url.replace('json', 'http')}hook?a=1&b=2\n")
        shell(stack, "haop up --yes; haop backup; haop notify test")
        assert ("/hook?a=1&b=2", None) in receiver.requests

        screen = shell(stack, copied(shell(stack, "haop status"), r"(?<=to enable them: )haop .*"))
        shell(stack, copied(screen, r"(?s)haop down &&.*?haop backup --full"))
        found, protected = diagnosis(haop)
        assert (found & ADVISED, protected >= {"dropped_table", "message"}) == (set(), True)
        migration = 'ALTER TABLE orders ADD note text; INSERT INTO "My Cart" DEFAULT VALUES; CREATE TABLE more ()'
        assert stack.await_sql(f"{migration}; SELECT count(*) FROM orders") == "1000"
        assert haop("adopt", "--undo", "--yes").code == 0
        assert stack.await_sql("SELECT count(*) FROM orders") == "1000"
