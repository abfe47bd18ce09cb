"""Rows that return without their uploads are no success."""

import json
import re
import shlex

import pytest

from tests.steps.protect.stack import HAOP, plain

pytestmark = pytest.mark.timeout(900)


def test_the_uploads_that_went_with_a_row_are_offered():
    with plain() as stack:
        app = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True}
        services = {"db": stack.service, "app": app | {"volumes": ["media:/media"]}}
        document = {"services": services, "volumes": {"data": {}, "media": {}}}
        (stack.folder / "compose.yaml").write_text(json.dumps(document))
        stack.up()
        media = stack.volume(f"{stack.name}_media")
        for name in "ana/photo.png", "ben/photo.png", "ben/old.png":
            (media / name).parent.mkdir(exist_ok=True)
            (media / name).write_text(name)
        stack.sql("CREATE TABLE people (name text PRIMARY KEY); INSERT INTO people VALUES ('ana'), ('ben')")
        stack.protect("--backup-files")
        stack.haop("restore-point", "good")
        stack.docker("compose", "exec", "app", "sh", "-c", "rm /media/ben/old.png; touch -d yesterday /media/ben")
        stack.sql("DELETE FROM people WHERE name = 'ana'")
        stack.docker("compose", "exec", "app", "rm", "-r", "/media/ana")

        words = "restore", "rows", "people", "--where", "name = 'ana'", "--to-name", "good", "--yes", "--json"
        (doubt,) = json.loads(stack.run(*HAOP, *words, code=3).stdout)["outcome"]["unknown"]
        (command,) = re.findall(r"haop ([^;]*)", doubt["hint"])
        stack.haop(*shlex.split(command))
        assert ((media / "ana/photo.png").read_text(), (media / "ben/old.png").exists()) == ("ana/photo.png", False)
