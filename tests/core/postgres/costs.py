"""Runs a command of haop in a process of its own, and counts what takes its time."""

import json
import sys
from dataclasses import dataclass
from pathlib import Path

from haop.system.programs import run

# Polls are left out: their number depends on how busy the machine is.
_COUNTING = """
import json, sys
import psycopg
from haop.system import waiting

record, waits, logins, programs, requests = sys.argv.pop(1), [], [], [], []
wait_until, connect = waiting.wait_until, psycopg.Connection.connect.__func__

def counted_wait(*arguments, **options):
    waits.append(None)
    try:
        return wait_until(*arguments, **options)
    finally:
        waits.pop()

def counted_connect(*arguments, **options):
    connection = connect(*arguments, **options)
    logins.append(f"{options['user']} {options['dbname']} {options['port']}")
    return connection

def audit(event, arguments):
    if event == "subprocess.Popen":
        programs.append(" ".join(map(str, arguments[1])))
    elif event == "http.client.send" and b" HTTP/1.1" in arguments[1] and not waits:
        requests.append(arguments[1].decode().partition(" HTTP/1.1")[0][:60])

waiting.wait_until, psycopg.Connection.connect = counted_wait, classmethod(counted_connect)
sys.addaudithook(audit)
from haop.cli.app import main
try:
    main()
finally:
    with open(record, "w") as file:
        json.dump([logins, programs, requests, list(sys.modules)], file)
"""


@dataclass(frozen=True, slots=True)
class Costs:
    logins: list[str]
    programs: list[str]
    docker_requests: list[str]
    modules: list[str]


def of(root: Path, *arguments: str) -> Costs:
    """The costs of a command, which must succeed."""
    record = root.parent / "costs.json"
    run((sys.executable, "-P", "-c", _COUNTING, str(record), "-C", str(root), *arguments), timeout=300)
    return Costs(*json.loads(record.read_text()))
