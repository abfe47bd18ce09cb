"""Checks of the project folder, which need no server."""

import re
from functools import partial

from haop.backup.commands import retention_findings
from haop.backup.config import Offsite
from haop.core.cluster import orphans
from haop.core.operations import salvage
from haop.diagnostics.doctor.check import Group, Results, checking, error, info, warning
from haop.diagnostics.doctor.facts import Facts
from haop.model.config.sidecar_roles import RunsUserCode
from haop.model.config.spec import Durability, node_image
from haop.model.diagnosis import ContainerFacts
from haop.model.finding import Gap
from haop.model.hint import Hint
from haop.model.text import size

_check = partial(checking, Group.PROJECT)
_BETWEEN_CHECKS = 64 * 2**20  # bytes that a log may grow by between two checks of its size
# Hosts as URLs and connection strings have them: "db1:5432,db2:5432".
_HOSTS = re.compile(r"(?:@|//|\bhost=)([\w.,:-]+)(?![\w.,:@-])")


@_check("env-unusable")
def env_unusable(facts: Facts) -> Results:
    """A `.env` that is missing or incomplete."""
    if isinstance(facts.secrets, Gap):
        is_missing = facts.project.env_mode is None
        message = ".env is missing" if is_missing else facts.secrets.why
        restore = "read it from the cluster: haop join; else restore it from your backup"
        yield error(message, hint=restore if is_missing else "correct .env; .env.example shows its keys")


@_check("env-readable")
def env_readable(facts: Facts) -> Results:
    """A `.env` that other users can read; every other command refuses it."""
    mode = facts.project.env_mode
    if mode is None:
        yield Gap("there is no .env")
    elif mode & 0o077:
        yield error(f".env is readable by other users (mode {mode:o})", hint=f"chmod 600 {facts.path('.env')}")


@_check("env-variable")
def env_variable(facts: Facts) -> Results:
    """A value that other programs would expand."""
    if isinstance(facts.secrets, Gap):
        yield facts.secrets
    yield from facts.project.variables


@_check("secrets-readable")
def secrets_readable(facts: Facts) -> Results:
    """Keys and passwords in `.haop` that other users can read."""
    for path, mode in facts.project.exposed:
        yield error(
            f"{path} is accessible to other users (mode {mode:o})",
            hint=f"chmod {owner_only(mode):o} {facts.path(path)}",
        )


def owner_only(mode: int) -> int:
    """The same mode for the owner, no rights for other users.

    >>> oct(owner_only(0o755))
    '0o700'
    """
    return mode & 0o700


@_check("password-committed")
def password_committed(facts: Facts) -> Results:
    """A password in a file that is meant to be committed."""
    if isinstance(facts.project.leaks, Gap):
        yield facts.project.leaks
        return
    for path in facts.project.leaks:
        yield error(
            f"{path} holds a password of .env", hint="write ${KEY} in haop.toml instead, and change the password"
        )


@_check("env-tracked")
def env_tracked(facts: Facts) -> Results:
    """Secrets in git's history."""
    if isinstance(facts.project.git, Gap):
        yield facts.project.git
        return
    for path in facts.project.git.tracked:
        yield error(
            f"{path} is tracked by git",
            hint=f"git rm --cached {facts.path(path)}; then change the passwords: they stay in the history",
        )


@_check("not-ignored")
def not_ignored(facts: Facts) -> Results:
    """Secrets that the next `git add` would include."""
    if isinstance(facts.project.git, Gap):
        yield facts.project.git
        return
    for path in facts.project.git.unignored:
        yield warning(f"git does not ignore {path}", hint=f"add .env and .haop to {facts.path('.gitignore')}")


@_check("stack-edited")
def stack_edited(facts: Facts) -> Results:
    """A file of `stack/` that was edited by hand."""
    if isinstance(facts.project.stack, Gap):
        yield facts.project.stack
        return
    for name in facts.project.stack.edited:
        yield warning(
            f"stack/{name} was edited by hand",
            hint=f"see the edit: haop render --check; move it to haop.toml, remove stack/{name}, then haop render",
        )


@_check("stack-stale")
def stack_stale(facts: Facts) -> Results:
    """A `stack/` that does not match haop.toml."""
    if isinstance(facts.project.stack, Gap):
        yield facts.project.stack
        return
    if facts.project.stack.stale:
        names = ", ".join(f"stack/{name}" for name in facts.project.stack.stale)
        yield warning(f"out of date with haop.toml: {names}", hint=Hint("haop render, or haop up", "up"))
    if facts.project.stack.mounts_missing:
        yield warning("files in .haop that docker compose up needs are missing", hint="write them: haop render")


@_check("not-in-haop-toml")
def orphan_services(facts: Facts) -> Results:
    """Nodes and services that haop.toml no longer names."""
    if isinstance(facts.orphans, Gap):
        yield facts.orphans
        return
    yield from orphans.findings(facts.orphans)


@_check("backup-keep-ambiguous")
def keep_ambiguous(facts: Facts) -> Results:
    """A retention with the unit `m`."""
    yield from retention_findings(facts.spec)


@_check("up-refused")
def up_refused(facts: Facts) -> Results:
    """The reason why `haop up` would refuse to start the cluster."""
    match facts.project.refusal:
        case Gap() as gap:
            yield gap
        case (message, _) if message in dict(facts.machine.problems):
            yield Gap(message)
        case (message, hint):
            yield error(f"haop up would fail: {message}", hint=hint)


@_check("image-floating", runtime="compose")
def image_floating(facts: Facts) -> Results:
    """Tags that may bring another build at the next pull."""
    spec = facts.spec
    images = {"the nodes": node_image(spec)} | {name: it.image for name, it in spec.sidecars.items() if it.image}
    for service, image in images.items():
        name, at, _ = image.partition("@")
        tag = name.rpartition("/")[2].partition(":")[2]
        if at:
            continue
        hint = _pin_hint(facts, service, image)
        if tag in {"", "latest"}:
            yield warning(f"the image of {service} is {image}: the next pull may bring any version", hint=hint)
        elif tag.isdigit():
            yield info(f"the image of {service} is {image}: the next pull may bring another build", hint=hint)


def _pin_hint(facts: Facts, service: str, image: str) -> str:
    """Name the build that runs: the tag of a minor version may have another C library."""
    is_sidecar = service in facts.spec.sidecars
    container = facts.containers.get(service if is_sidecar else facts.spec.nodes[0].name)
    where = f"under [{service if is_sidecar else 'compose'}] in {facts.path('haop.toml')}"
    # The offsite service runs an image that haop builds, so its container does not have the digest of rclone's.
    if service == Offsite.name or not isinstance(container, ContainerFacts):
        return f"name a minor version or a digest {where}"
    first, pinned = "", f"{image}@{container.digest}"
    if container.digest == container.image_id:  # no registry may know it by this digest
        short = container.image_id.removeprefix("sha256:")[:12]
        pinned = f"{image}-{short}" if ":" in image.rpartition("/")[2] else f"{image}:build-{short}"
        first = f"docker tag {short} {pinned}; then "
    restart = "then restart, which ends the connections once"
    return Hint(f'{first}set image = "{pinned}" {where}; {restart}: haop up --yes', "up")


@_check("single-host", runtime="compose")
def single_host(facts: Facts) -> Results:
    """An environment variable of the application that names only one node."""
    nodes = {node.name for node in facts.spec.nodes}
    variables = [
        item for sidecar in RunsUserCode.among(facts.spec.sidecars).values() for item in sidecar.variables.items()
    ]
    for variable, value in variables:
        for hosts in (value, *_HOSTS.findall(value)):
            names = [host.partition(":")[0] for host in hosts.split(",")]
            if len(names) == 1 and names[0] in nodes:
                yield warning(
                    f"{variable} of the application names only {names[0]}: the application cannot follow a failover",
                    hint="read DATABASE_URL_FILE instead, which names every node",
                )
                break


@_check("sync-one-standby")
def sync_one_standby(facts: Facts) -> Results:
    """Synchronous replication with a single standby."""
    spec = facts.spec
    if spec.durability is Durability.SYNC and len(spec.nodes) == 2:
        until = "it is back" if spec.sync_strict else f"{spec.deployment.failover_by} stops waiting for it"
        message = f"durability is sync with one standby: if it fails, commits are blocked until {until}"
        # Over hosts, sync is the default for two nodes, because a failover with async loses commits.
        report = info if spec.hosts and not spec.sync_strict else warning
        hint = Hint("add a third node to haop.toml, then haop up", "up")
        yield report(message, hint=hint if spec.hosts else hint + "; or durability = async")


@_check("salvage-large")
def salvage_large(facts: Facts) -> Results:
    """Discarded WAL that was kept at rewinds and rebuilds."""
    if facts.project.salvage_bytes > salvage.LIMIT:
        message = f".haop/salvage keeps {size(facts.project.salvage_bytes)} of discarded WAL"
        yield info(message, hint="haop salvage list; to remove old WAL: haop salvage remove --older 90d")


@_check("data-in-folder")
def data_in_folder(facts: Facts) -> Results:
    """Report data and records inside the project folder, which the applied configuration cannot protect."""
    for what in facts.project.inside:
        yield info(f"inside the project's folder: {what}", hint="keep that folder out of deploys and of git clean")


@_check("log-long", runtime="local")
def log_long(facts: Facts) -> Results:
    """A log far over its limit: its rotation was killed, or the server was started by an older haop."""
    limit = facts.spec.local.log_bytes
    for name, count in facts.project.log_bytes.items():
        if count > 2 * limit + _BETWEEN_CHECKS:
            yield warning(
                f"the log of {name} is {size(count)}: it is not rotated at {size(limit)}",
                node=name,
                hint=Hint(f"restart the node and its log rotation: haop restart {name}", "restart"),
            )


PROJECT = (
    env_unusable,
    env_readable,
    env_variable,
    secrets_readable,
    password_committed,
    env_tracked,
    not_ignored,
    stack_edited,
    stack_stale,
    orphan_services,
    keep_ambiguous,
    up_refused,
    image_floating,
    single_host,
    sync_one_standby,
    salvage_large,
    data_in_folder,
    log_long,
)
