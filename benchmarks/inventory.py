"""Times `haop list` with protected stacks, of which one is frozen, beside one `haop status`.

python -m benchmarks.inventory [STACKS]     # figures are recorded only for the default, 10
"""

import json
import shlex
import sys
import time
from functools import partial

from benchmarks.figures import Cell, record
from benchmarks.timing import HAOP, in_turn, ratio
from haop.diagnostics.inventory.workers import TIMEOUT_SECONDS
from tests import terminal
from tests.diagnostics import machine
from tests.diagnostics.machine import Root

STACKS, RUNS = 10, 5


def main() -> None:
    count = int(sys.argv[1]) if sys.argv[1:] else STACKS
    with machine.host() as host:
        shops = [Root(host, f"/srv/applications/bookshop{number}") for number in range(count)]
        for shop in shops:
            machine.start_stack(shop)
            shop.run(HAOP, "protect", "db", "--yes", "--no-backup-files", f"--backup=/srv/backups/{shop.folder.name}")
        cells = measure(Root(host), shops)
    print(cells)
    if count == STACKS:
        record("inventory", "measured", cells)


def measure(root: Root, shops: list[Root]) -> dict[str, Cell]:
    sides = {"haop status": partial(seconds, shops[0], "status"), "haop list": partial(seconds, root, "list")}
    status, healthy = in_turn(sides, RUNS).values()
    with machine.frozen(root, f"{shops[-1].folder.name}-db-1"):
        (frozen,) = in_turn({"haop list, one stack frozen": partial(seconds, root, "list", code=3)}, 3).values()
        found = json.loads(root.attempt(HAOP, "list", "--json").stdout)["projects"]
        screen = terminal.run(
            shlex.join((*root.login, "env", "--chdir=/srv", HAOP, "list")), root.folder.parent, code=3
        )
    if [each["health"] for each in found].count("healthy") != len(shops) - 1 or len(found) != len(shops):
        raise SystemExit(f"expected one stack that is not healthy:\n{screen}")
    print(screen)
    limit = 3 * status + TIMEOUT_SECONDS
    ratio("with a frozen stack, to three times a status and one timeout", frozen, limit, 1)
    return {
        "status": status,
        "healthy": (healthy, healthy / status),
        "frozen": frozen,
        "limit": limit,
        "columns": max(len(line.rstrip()) for line in screen.splitlines()),
    }


def seconds(shell: Root, command: str, *, code: int = 0) -> float:
    begun = time.perf_counter()
    done = shell.attempt(HAOP, command)
    if done.returncode != code:
        raise SystemExit(f"haop {command} ended with code {done.returncode}: {done.stdout}{done.stderr}")
    return time.perf_counter() - begun


if __name__ == "__main__":
    main()
