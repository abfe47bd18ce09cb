"""The restore on an empty host, by an owner who has only the recovery file and haop's hints."""

import re
from collections.abc import Sequence

from tests.journeys.losses.machine import Machine
from tests.journeys.losses.oracle import Restored

_FILE = "kept-recovery.env"
_WAYS_OUT = ("--accept-loss", "--no-files")
_REMARK = re.compile(
    r"(?m)^\s*((?:missing|unknown|not in the backup|not restored):.*|.*(?:is not complete|was emptied).*)"
)
_FILE_COMMAND = re.compile(r"""haop (restore file \S+ --to-time (?:"[^"]+"|[\w:+-]+))""")
_SCANS = {"Seq Scan": "enable_indexscan", "Index Only Scan": "enable_seqscan"}


def restore(machine: Machine, recovery_file: str, new_key: str = "", scripts: Sequence[str] = ()) -> Restored:
    """Run the command that the file names, start the application, and read what is there.

    The owner enters `new_key` if the store refuses the file's key.
    """
    assert machine.run("docker ps --all --quiet; docker volume ls --quiet; find /srv -type f") == ""
    machine.put(_FILE, recovery_file)
    machine.kept_file = recovery_file
    command = f"{re.search(r'# +haop (restore [a-z-]+) ', recovery_file)[1]} {_FILE} --production --yes"
    refusals = []
    while (done := machine.haop(command)).returncode not in {0, 3}:
        refusals.append(error := done.stdout[done.stdout.rfind("error:") :].strip())
        if new_key and "OFFSITE_KEY" in error:
            machine.edit(_FILE, r"""\bOFFSITE_KEY=("[^"]*"|'[^']*'|\S*)""", f'OFFSITE_KEY="{new_key}"')
            new_key = ""
            continue
        if not (option := next((each for each in _WAYS_OUT if each in error and each not in command), None)):
            return Restored(exit_code=done.returncode, refusals=refusals)
        command += f" {option}"
    machine.run(f"rm -f {_FILE}")
    if done.returncode:  # haop may have left the start to the owner
        machine.attempt("docker compose up --detach")
    indexed_rows = _rows(machine, "Index Only Scan")  # first, because other scans may correct the hints of a page
    return Restored(
        exit_code=done.returncode,
        refusals=refusals,
        remarks=_REMARK.findall(done.stdout),
        rows=_rows(machine, "Seq Scan"),
        indexed_rows=indexed_rows,
        files=machine.uploads(),
        release=int(machine.attempt("app cat /release").stdout or -1),
        takes_writes=not machine.attempt("sql 'INSERT INTO visits DEFAULT VALUES'").returncode,
        outputs={script: machine.attempt(script).stdout.strip() for script in scripts},
        fetched=fetch_files(machine, done.stdout),
    )


def fetch_files(machine: Machine, advice: str) -> frozenset[str]:
    """Run the advice's commands for files. Return the contents of the uploads in all folders and volumes."""
    for command in dict.fromkeys(_FILE_COMMAND.findall(advice)):
        machine.haop(f"{command} --yes")
    places = f"/srv {machine.host.folder}/docker/volumes"
    return frozenset(machine.attempt(f"grep -rh --include 'upload-*' . {places}").stdout.split())


def _rows(machine: Machine, scan: str) -> set[int]:
    query = "SELECT id FROM orders"
    plan, *rows = machine.run(f"""
        docker compose exec -T db psql -XAtq -U shop -v ON_ERROR_STOP=1 -c 'SET {_SCANS[scan]} = off' \\
            -c 'SET enable_bitmapscan = off' -c 'EXPLAIN (COSTS OFF) {query}' -c '{query}'""").splitlines()
    assert plan.startswith(scan), plan
    return {*map(int, rows)}
