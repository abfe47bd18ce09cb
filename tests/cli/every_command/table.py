"""A row for each command: how it is called, and what it must answer in a folder that is not what was applied."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from tests.cli.every_command.folders import APPLIED, BROKEN, CHANGED_KEYS, COPIED, EDITED, OVERWRITTEN, STATES, UNPACKED

ONE_MACHINE = ("local", "compose")
OWN_FOLDER = (EDITED, BROKEN, OVERWRITTEN)
OTHER_FOLDER = (COPIED, UNPACKED)  # These refuse every command that acts on the cluster.
VALID = (EDITED, COPIED, UNPACKED, OVERWRITTEN)


@dataclass(frozen=True)
class Row:
    line: str  # `shop.run` fills in the names in braces
    says: tuple[str, ...] = ()
    code: int = 0
    states: tuple[str, ...] = STATES
    runtimes: tuple[str, ...] = (*ONE_MACHINE, "hosts")
    may_write: tuple[str, ...] = ()  # patterns of paths
    without_primary: bool = False  # the primary is killed first
    stops_servers: bool = False
    applies_folder: bool = False
    sets: Mapping[str, object] = field(default_factory=dict)  # the keys that it is the command's job to change


OPENS_NO_PROJECT = {
    "demo",
    "list",
    "restore",
}  # the list would examine the projects of other tests; see diagnostics/test_list.py

# These write nothing.
LOOKING = (
    Row("status --json", ('"durability": "sync"',), runtimes=ONE_MACHINE),
    Row("status --json", ('"durability": "sync"',), runtimes=("hosts",), may_write=("*/.haop/losses*",)),
    Row("version"),
    Row("explain no-primary"),
    Row("check"),
    Row("metrics", ("haop_",)),
    Row("logs --tail 3"),
    Row("events", ("drill",), runtimes=ONE_MACHINE),  # it came after the older backup
    Row("events", ("init",), runtimes=("hosts",)),
    Row("psql -Atc 'SELECT sum(id) FROM orders'", ("5050",), states=OWN_FOLDER),
    Row("dsn --show-password", (APPLIED["password"],), states=OWN_FOLDER),
    *(
        Row(line, ("is a copy of",), code=2, states=OTHER_FOLDER)
        for line in ("psql -c 'DROP TABLE orders'", "dsn", "up --yes", "down", "switchover --yes", "backup")
    ),
    Row("export cnpg", ("Kubernetes cannot reach 127.0.0.1",), code=2),
    Row("report --output {scratch}/report.tar.gz", states=(BROKEN, UNPACKED)),
    Row("backup list", ("{backup}",)),
    Row("salvage list"),
    Row("drill list"),
    Row("drill history", ("{drill}",), runtimes=ONE_MACHINE),
    Row("drill show {drill}", runtimes=ONE_MACHINE),
    Row("guard status", runtimes=ONE_MACHINE),
    Row("guard install --print", ("ExecStart",), runtimes=("local",)),
    Row("switchover --dry-run", ("{standby}",)),
    Row("failover --dry-run", ("haop switchover",), code=2),
    Row("rejoin {standby} --dry-run"),
    Row("rebuild {standby} --dry-run"),
    # It recovers a temporary copy if settings were edited after the last commit. That job needs a lock and a login.
    Row("restore cluster --latest --dry-run", may_write=("*/backup/restore.lock", "*/backup/secrets/passfile")),
    Row("restore file uploads --dry-run", ("no snapshot",), code=2),
    Row("restore deployment --dry-run", code=2),
    Row("backup deployments", code=2),
    Row("restore machine --production --dry-run", ("is production already",)),
    Row("undo 0/1 --dry-run", code=2),
    Row("restore rows nothing --where id=1 --dry-run", code=2),
    # The script that examines a node takes a lock beside its data.
    Row("upgrade --check", runtimes=("local",), may_write=("*/local/*/upgrade.lock",)),
    Row("promote --dry-run", ("follows no other machine",), code=2),
    Row("init", ("nothing changed",), states=VALID),
    Row("doctor", states=(COPIED,)),
    Row("doctor", ("not valid TOML",), states=(BROKEN,)),
    Row("doctor", ("password in .env",), code=3, states=(EDITED, UNPACKED, OVERWRITTEN)),
    Row("render --check", states=(COPIED,)),
    Row("render --check", ("5MB",), code=3, states=(EDITED,)),
    Row("render --check", ("haop.toml",), code=2, states=(BROKEN,)),
)

# A copy of a local project has data and records of its own, and no guard. There these replace the rows above.
LOOKING_IN_A_LOCAL_COPY = (
    Row("status --json", ('"durability": "sync"', "guard not running"), code=3),
    Row("guard status", ("guard not running",), code=3),
    Row("doctor", ("guard not running",), code=3),
)

# Each sequence begins with a healthy cluster. Its rows get the folder in the same state, anew for each.
CHANGING = {
    # The guard is paused, or it would repair a setting before the test sees it.
    "switchover": (
        Row("guard pause", runtimes=ONE_MACHINE),
        Row("switchover --yes"),
        Row("guard resume", runtimes=ONE_MACHINE),
    ),
    "failover": (
        Row("guard pause"),
        Row("failover --yes", without_primary=True),
        Row("rejoin {standby} --yes"),
        Row("guard resume"),
    ),
    "rebuild": (Row("rebuild {standby} --yes"),),
    "backup": (
        Row("backup", states=OWN_FOLDER),
        Row("backup changes --table orders --json", ("haop.changes/1",)),  # it records the names of the tables
        Row("backup verify {backup}"),
        Row("backup keep {backup}", states=OWN_FOLDER),
        Row("backup unkeep {backup}", states=OWN_FOLDER),
        Row("backup prune --yes", states=OWN_FOLDER),
    ),
    "restore": (Row("restore-point here"), Row("restore cluster --to-name here --yes")),
    "copy": (
        Row("restore table orders --latest --yes", ("has 100 rows",)),
        Row("copy {scratch}/copy --name {name}-copy --first-port {port}"),
    ),
    "drills": (Row("drill failover --yes"), Row("drill run null --yes"), Row("drill restore --yes")),
    "chores": (
        Row("acknowledge"),
        Row("salvage remove --older 100d --yes", states=OWN_FOLDER),
        Row("drill heal --yes"),
        Row("notify test"),
        Row("drill alert --heartbeat --yes"),
        Row("guard uninstall", runtimes=("compose",)),  # only there the cluster's name is the test's alone
        Row("join", states=VALID),
        Row("render", states=(EDITED, OVERWRITTEN)),
        Row("render", ("haop.toml",), code=2, states=(BROKEN,)),
        Row("up --yes", ("haop.toml",), code=2, states=(BROKEN,)),
        Row("restart --yes", ("haop.toml",), code=2, states=(BROKEN,)),
    ),
    # They need another kind of cluster, or minutes. The reason shows that they have opened this one.
    "refusals": (
        Row("guard run", ("a guard is already running",), code=2),
        Row("drill suite", ("to confirm: --yes",), code=2),
        Row("drill follower", ("is no follower",), code=2),
        Row("promote --yes", ("follows no other machine",), code=2),
        Row("follow --stop --yes", ("has no second machine",)),
        Row("move --back --yes", ("has not moved",), code=2),
        Row("protect --undo --yes", ("is a cluster",), code=2),
        Row("adopt --undo --yes", ("was not made by haop adopt",), code=2),
    ),
    "down": (Row("guard stop"), Row("down", stops_servers=True)),
    "up": (Row("up --yes", CHANGED_KEYS, applies_folder=True),),
    "restart": (Row("restart --yes", CHANGED_KEYS, applies_folder=True),),
}


def upgrading(major: int, bindir: str) -> tuple[Row, ...]:
    sets = {"cluster.postgres": major, "local.bindir": bindir}
    return Row("upgrade --yes"), Row(f"upgrade --to {major} --bindir {bindir} --yes", sets=sets)
