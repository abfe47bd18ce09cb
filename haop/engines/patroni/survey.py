"""Reads what each node holds, from its files: its server need not run."""

import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from haop.docker.helpers import run_apart
from haop.engines.patroni.control import PatroniNodes
from haop.engines.patroni.first_node import Data
from haop.errors import HaopError, HostSilent
from haop.model.config.sections import layout
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.postgres import control

# The control file has only the last checkpoint. Segments that are kept for reuse have no valid record; the last
# record of the newest other one may be followed by one that ends in the next segment.
_LAST_RECORD = r"""
cd "$PGDATA/pg_wal"
last() { pg_waldump "$@" 2> /dev/null | grep '^rmgr: ' | tail -n 1; }
for segment in $(ls -r | grep -E '^[0-9A-F]{24}$'); do
    echo  # a client of Docker does not wait long for silence
    start=$(last "$segment" | sed 's/.* lsn: \([^,]*\), prev .*/\1/')
    if [ -n "$start" ]; then
        timeline=$((0x$(echo "$segment" | cut -c 1-8)))
        echo "$timeline $(last --path . --timeline "$timeline" --start "$start")"
        break
    fi
done
"""
_RECORD = re.compile(r"(\d+) rmgr: .*? lsn: (\w+/\w+), prev .*? desc: (\w*)")


@dataclass(slots=True)
class Survey:
    """The nodes of haop.toml, by what they hold."""

    found: dict[str, Data] = field(default_factory=dict)
    blank: list[str] = field(default_factory=list)
    silent: list[str] = field(default_factory=list)
    damaged: dict[str, str] = field(default_factory=dict)  # with the reason why they cannot be read


def survey(nodes: PatroniNodes) -> Survey:
    """Read all hosts at once."""
    names, read = [node.name for node in nodes.spec.nodes], dict[str, Data | None]()
    damaged: dict[str, str] = {}

    def read_host(host: str) -> None:
        for name in (name for name in names if nodes.spec.host_of(name) == host):
            try:
                if nodes.runtime.state(name).state is not State.UNKNOWN:
                    read[name] = _data(nodes, name)
            except HostSilent:
                return
            except HaopError as error:
                damaged[name] = error.message

    with ThreadPoolExecutor(thread_name_prefix="survey") as pool:
        list(pool.map(read_host, {*map(nodes.spec.host_of, names)}))
    return Survey(
        found={name: data for name in names if (data := read.get(name))},
        blank=[name for name in names if name in read and not read[name]],
        silent=[name for name in names if name not in read and name not in damaged],
        damaged=damaged,
    )


def _data(nodes: PatroniNodes, name: str) -> Data | None:
    path = PurePosixPath(layout(nodes.spec.postgres).data) / control.PATH
    if not (content := nodes.hosts.containers(name).read(name, path)):
        return None
    state = control.parse(content)
    timeline, last, complete = state.timeline, state.checkpoint, state.clean
    if not state.clean and (record := _RECORD.search(run_beside(nodes, name, _LAST_RECORD))):
        timeline, last, complete = int(record[1]), Lsn.parse(record[2]), record[3] == "CHECKPOINT_SHUTDOWN"
    return Data(system=state.system, timeline=timeline, last_record=last, primary=not state.standby, complete=complete)


def run_beside(nodes: PatroniNodes, node: str, script: str) -> str:
    """Run a script with the volume of a node, as the user of its server. Returns what it printed."""
    containers = nodes.hosts.containers(node)
    found = containers.inspect(node)
    assert found, "it was created"
    path = f"PATH=/usr/lib/postgresql/{nodes.spec.postgres}/bin:$PATH"
    pieces = run_apart(
        containers,
        found["Config"]["Image"],
        ("sh", "-euc", f"{path}; {script}"),
        lambda _: None,
        environment={"PGDATA": layout(nodes.spec.postgres).data},
        folders={},
        beside=node,
        capabilities=(),
    )
    return b"".join(pieces).decode(errors="replace")
