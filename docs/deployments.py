"""Generates docs/deployments.md. Where a key turns a feature on, the loader says which deployments take it.

Run it after a change to what a deployment can do: .venv/bin/python docs/deployments.py
"""

import sys
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import typer.main

from haop.cli.app import app
from haop.cli.help import Task, by_task
from haop.cli.policy import Place, Policy
from haop.features import sidecar_kinds
from haop.model.config import limits
from haop.model.config.deployment import COMPOSE, CONTAINER, HOSTS, PROCESSES, Deployment
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError

PAGE = Path(__file__).with_name("deployments.md")

HEAD = """\
# What each deployment can do

<!-- Written by docs/deployments.py. Do not edit: change that file, then run it again. -->

A **[protected container](protect.md)** is your own single server, with backups and alerts: `haop protect db`.
A cluster runs in one of four ways:

- **Processes:** all nodes are processes of one machine, without Docker: `haop init shop --runtime local`.
- **Compose:** all nodes are containers of one machine: `haop init shop`, or [`haop adopt db`](adopt.md).
- **[A second machine](second-machine.md):** a Compose cluster has a *follower* elsewhere, which you can promote.
- **[Several hosts](several-hosts.md):** the nodes are containers on three machines or more, with Patroni and etcd.

## Features

With a second machine, the machine that takes the writes can do everything in the column *Compose*. The column
*follower* is about the other machine, and "once promoted" means after `haop promote`.

| feature | protected container | processes | Compose | follower | several hosts |
|---|---|---|---|---|---|"""
COMMANDS = """
## On a protected container

Of the commands that work on a cluster, a protected container takes these: {protected}.
It refuses the others, and names `haop adopt`.

## On a follower

A follower runs one node, which serves reads. Of the commands that work on a cluster, it takes these: {follower}.
It refuses the others, and says where to run them.
"""
LIMITS = """\
## Why several hosts lack some features

| what | why | instead |
|---|---|---|"""
FOOT = """
[Where the nodes run](server.md#without-docker) describes processes and Compose in detail.
"""

_LATER = "once promoted"
_YOURS = "up to you"
_CLUSTER = """
cluster = {{name = "shop", postgres = 17, runtime = "{runtime}"{cluster}}}
database = {{name = "shop", owner = "shop"}}
{keys}
"""
_ONE_MACHINE = """
nodes = [{name = "db1", port = 5432}, {name = "db2", port = 5433}]
"""
_THREE_HOSTS = "".join(
    f'[[hosts]]\nname = "h{n}"\ndocker = "ssh://h{n}"\naddress = "10.0.0.{n}"\n'
    f'[[nodes]]\nname = "db{n}"\nport = 5432\nhost = "h{n}"\n'
    for n in (1, 2, 3)
)
_SYNC = ', durability = "sync"'
_STRICT = f"{_SYNC}, sync_strict = true"
_BACKUP = 'backup.repository = "/backups"\n'


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    features = (f"| {' | '.join(row)} |" for row in rows())
    of_haop = typer.main.get_group(app).commands
    steps = by_task(of_haop)[Task.STEPS]  # they make the deployment
    commands = COMMANDS.format(
        protected=_listed({*_running_on("protected container", of_haop)} - {*steps}),
        follower=_listed(_running_on("follower", of_haop)),
    )
    reasons = (f"| {each.what} | {each.reason} | {each.instead} |" for each in limits.OVER_HOSTS)
    return "\n".join([HEAD, *features, commands, LIMITS, *reasons, FOOT])


def rows() -> Iterator[tuple[str, ...]]:
    """Each feature, with its cell for each column."""
    by = {each: f"yes, by {each.failover_by}" for each in (PROCESSES, COMPOSE, HOSTS)}
    yield "Automatic failover when a node fails", "no", by[PROCESSES], by[COMPOSE], _LATER, by[HOSTS]
    yield "Survives the loss of a machine", "no", "no", "no", "yes, with `haop promote`", "yes, automatically"
    on_compose = "yes; a guard that is a process needs systemd or cron"
    yield "Starts after a reboot", "haop's services, as on Compose", "with systemd or cron", on_compose, "yes", "yes"
    yield "TLS", _YOURS, "if the PostgreSQL build has it", "yes", "yes", "yes"
    yield "Switchover without loss", "no", "yes", "yes", "yes, between the machines", "yes"
    yield "Salvage of the failed primary's WAL", "no", "yes", "yes", "no", "no"
    yield _keys('Synchronous commits: `durability = "sync"`', cluster=_SYNC, follower="no commit waits for it")
    yield _keys("Commits wait while no standby is left: `sync_strict`", cluster=_STRICT)
    yield _keys("Fast failover of a silent host: `patroni.fast_failover`", "patroni.fast_failover = true", _STRICT)
    yield _keys("The guard as a service: `guard.service`", "guard.service = true", sidecar="guard")
    yield _keys(
        "[One address](connect.md#the-endpoint) for the primary: `[endpoint]`", "endpoint = {}", sidecar="endpoint"
    )
    yield _keys("[PgBouncer](connect.md#pgbouncer): `[pooler]`", "pooler = {}", sidecar="pooler")
    yield _keys("[Backups](backups.md) and [restores](restore.md): `[backup]`", _BACKUP, sidecar="backup")
    yield _keys("An offsite copy: `[offsite]`", f'{_BACKUP}offsite.store = "s3://backups"', sidecar="offsite")
    yield (
        "[Snapshots of the application's files](files.md): `backup.files`",
        "yes",
        "no",
        "if adopted",
        _LATER,
        "if adopted, on one machine",
    )
    yield _keys("Commits wait for the archive: `backup.zero_loss`", f"{_BACKUP}backup.zero_loss = true")
    yield _keys("A second repository: `backup.second_host`", f'{_BACKUP}backup.second_host = "h2"')
    yield _keys("[Alerts](monitoring.md): `[notify]`", "notify = {}", sidecar="notify")
    yield _keys("Prometheus as a service: `[monitoring]`", "monitoring = {}", sidecar="monitoring")
    yield _keys("Redis as a service: `[redis]`", "redis = {}", sidecar="redis")
    yield _keys("Your application as a service: `[web]`", 'web.image = "shop"', sidecar="web")
    yield _keys("Limits of memory and CPU: `compose.memory`", 'compose.memory = "2g"', follower="yes", is_yours=True)
    yield _keys(
        "Further mounts and networks: `compose.volumes`", 'compose.volumes = ["/a:/a"]', follower="yes", is_yours=True
    )
    yield _keys(
        "[Logical replication](connect.md#logical-replication)",
        'postgres.parameters.wal_level = "logical"',
        is_yours=True,
    )
    yield _keys("Can have a follower: `[follow]`", "follow = {}", follower=_LATER)
    yield (
        "[An adopted application](adopt.md) keeps its settings",
        "needs no adoption",
        "no",
        "yes",
        _LATER,
        "yes, after `haop move`",
    )
    yield (
        "[Upgrades](upgrades.md) of PostgreSQL",
        _YOURS,
        "yes",
        "yes",
        "with `haop follow`, after the other machine",
        "yes",
    )
    yield "Drills that cut the network", "no", "no", "yes", _LATER, "yes"
    yield (
        "Drills that lose one of several machines",
        "no",
        "no",
        "no",
        "no; `haop drill follower` promotes a copy",
        "yes",
    )


def _running_on(place: Place, commands: Mapping[str, Any]) -> Iterator[str]:
    """Yield the commands whose policy names the place; a group stands for all its commands."""
    for name, command in commands.items():
        below = getattr(command, "commands", {})
        running = [*_running_on(place, below)]
        if len(running) < len(below):
            yield from (f"{name} {each}" for each in running)
        elif below or place in Policy.of(command.callback).also_on:
            yield name


def _listed(commands: Iterable[str]) -> str:
    return ", ".join(f"`{command}`" for command in sorted(commands))


def _keys(
    feature: str, keys: str = "", cluster: str = "", *, sidecar: str = "", follower: str = "", is_yours: bool = False
) -> tuple[str, ...]:
    """Return the row of a feature that these keys turn on; `cluster` has those of `[cluster]`.

    With `is_yours`, the owner of a protected container sets the feature up without haop.
    """
    protected = _YOURS if is_yours else "yes" if _takes(CONTAINER, keys, cluster) else "no"
    processes, compose, hosts = ("yes" if _takes(each, keys, cluster) else "no" for each in (PROCESSES, COMPOSE, HOSTS))
    runs = sidecar and next(kind for kind in sidecar_kinds() if kind.name == sidecar).runs_on_follower
    follower = follower or ("no" if compose == "no" else "yes" if runs else _LATER)
    return feature, protected, processes, compose, follower, hosts


def _takes(deployment: Deployment, keys: str, cluster: str) -> bool:
    """Whether the loader accepts the keys, and does not ignore them."""
    if not deployment.manages_nodes:
        nodes = 'container.name = "shop-postgres"\n' + ("" if _BACKUP in keys else _BACKUP)
    elif deployment.has_guard:
        nodes = _ONE_MACHINE
    else:
        nodes, cluster = _THREE_HOSTS, f'{cluster}, engine = "patroni"'
    text = _CLUSTER.format(runtime=deployment.runtime, cluster=cluster, keys=keys) + nodes
    try:
        return not ClusterSpec.from_toml(tomllib.loads(text), sidecar_kinds()).ignored_keys
    except SpecError:
        return False


if __name__ == "__main__":
    sys.exit(main())
