"""`haop adopt`: an existing container's database becomes the first node of a cluster, without copying its data.

All that takes time is done while the old server still runs: images, containers, roles. Until it is stopped, the
adoption can be abandoned: the project's folder is new, and the old server only has a few more roles.
"""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from shlex import quote

from haop.adoption import container, override, plan, record
from haop.adoption.container import Foreign, foreign
from haop.adoption.record import Adoption, OldContainer, Record
from haop.cluster import Cluster
from haop.docker.containers import Containers
from haop.errors import HaopError, Refused
from haop.model.config.spec import node_image
from haop.operations import render, status, up
from haop.operations.init import write_project
from haop.postgres import roles as scram
from haop.postgres.connection import query
from haop.project import guard_hold, load, locks
from haop.project.audit import audited
from haop.runtimes.compose.preflight import check_settings
from haop.system.programs import defer_signals
from haop.system.progress import Progress


def execute(
    folder: Path, decided: Adoption | Record, progress: Progress, given: Sequence[str] = ()
) -> status.Assessment:
    """Adopt the database and start the cluster; steps that an interrupted call has completed are skipped.

    Args:
        folder: of the project.
        decided: the plan, or the record of that call.
        progress: reports each step.
        given: the passwords of --passfile.

    Raises:
        HaopError: a step failed; the same command resumes from there.
    """
    begun = _write(folder, decided) if isinstance(decided, Adoption) else decided
    if begun.released:
        raise Refused("haop adopt --undo was interrupted", hint="complete it: haop adopt --undo")
    cluster = Cluster.of(project := load(folder))
    with (
        locks.held(project, "adopt"),
        guard_hold.hold(project, "adopt"),
        audited(project, "adopt", node="db1") as outcome,
        _resumable(folder, begun),
        foreign() as docker,
    ):
        outcome.detail = f"{begun.container}, volume {begun.taken.volume}"
        if not begun.prepared:
            _prepare(cluster, begun, docker, progress, given)
            begun = begun.save(folder, prepared=True)
        elif not begun.moved:  # an older haop has not created them yet
            _create(cluster, progress)
        if begun.override:
            with progress.step(f"write {Path(begun.override.file).name}"):
                override.write(begun.override, begun.taken.volume)
        with defer_signals():  # the application waits
            begun = _take_over(cluster, begun, docker, progress)
        assessment = up.up(cluster, progress)
        begun.save(folder, done=True)
    return assessment


def is_complete(begun: Record) -> bool:
    """Whether nothing is left to do."""
    return begun.done and not begun.released and (not begun.override or override.is_written(begun.override))


def _write(folder: Path, decided: Adoption) -> Record:
    if record.path(folder).exists():  # a call ended before it wrote haop.toml: its passwords are not in use yet
        for name in (".env", ".env.example"):
            (folder / name).unlink(missing_ok=True)
    begun = Record.of(decided).save(folder)  # before haop.toml, which makes the folder a project
    write_project(folder, plan.files(decided))
    return begun


def _prepare(cluster: Cluster, begun: Record, docker: Foreign, progress: Progress, given: Sequence[str]) -> None:
    """All that can be done, and can fail, while the old server runs."""
    old, spec = docker.find(begun.container), cluster.project.spec
    if not old.running:
        raise HaopError(f"{old.name} is not running", hint=f"docker start {old.name}, then run haop adopt again")
    with progress.step("check settings, images and names"):
        if node_image(spec).startswith(f"haop-adopted-{spec.name}:"):
            docker.tag(old, node_image(spec))
        check_settings(Containers(spec.name, cluster.secrets.cluster_id), node_image(spec), cluster.settings())
    _create(cluster, progress)
    with progress.step(f"create haop's roles in {old.name}, write a checkpoint"):
        _set_up_roles(cluster, begun, docker, old, given)
        docker.checkpoint(old)


def _create(cluster: Cluster, progress: Progress) -> None:
    render.refresh(cluster)
    cluster.runtime.create(cluster.services(), progress.step)


def _set_up_roles(cluster: Cluster, begun: Record, docker: Foreign, old: OldContainer, given: Sequence[str]) -> None:
    own, server = cluster.secrets, docker.ask(old, query("adoption/adopt"))
    known = plan.known_passwords(old, server, given)
    md5 = [role.name for role in server.roles if role.name in known and not scram.is_verifier(role.verifier or "")]
    changes = {name: (False, known[name]) for name in md5}
    changes |= {account.name: (account.made, own.values[account.password_key]) for account in begun.accounts}
    docker.give_passwords(old, [(name, made, scram.verifier(text)) for name, (made, text) in changes.items()])
    roles = {
        "owner": (cluster.project.spec.owner, own.database_password),
        "replication": (own.replication_user, own.replication_password),
        "rewind": (own.rewind_user, own.rewind_password),
        "monitor": (own.monitor_user, own.monitor_password),
    }
    docker.make_roles(old, query("roles"), {key: (name, scram.verifier(text)) for key, (name, text) in roles.items()})


def _take_over(cluster: Cluster, begun: Record, docker: Foreign, progress: Progress) -> Record:
    """Stop the old container, and start the first node on its data, with the endpoint in its place."""
    spec, taken, lines = cluster.project.spec, begun.taken, begun.override
    is_first = not begun.moved
    if is_first:
        with progress.step(f"stop {begun.container}"):
            docker.stop(begun.id)
        with progress.step(f"prepare volume {taken.volume}: move data from {taken.before} to {taken.after}"):
            docker.move(begun.container, node_image(spec), taken, spec.name)
        begun = begun.save(cluster.project.root, moved=True)
    with progress.step(f"start db1{f' and {lines.service}' if lines else ''}"), ThreadPoolExecutor(1) as pool:
        service = pool.submit(container.start, lines.project, lines.service) if lines else None
        if is_first:  # later `haop up` decides: another node may be the primary by then
            cluster.runtime.start(cluster.services()["db1"])
        if service:
            service.result()
    return begun


@contextmanager
def _resumable(folder: Path, begun: Record) -> Iterator[None]:
    """Turn refusals into errors, because something was changed, and add to each how to resume."""
    try:
        yield
    except HaopError as error:
        words = begun.override.service if begun.override else f"{begun.container} {quote(str(folder))}"
        again = f"run it again to resume: haop adopt {words}"
        hint = f"{error.hint}; then {again}" if error.hint and "haop adopt" not in error.hint else error.hint or again
        kind = HaopError if isinstance(error, Refused) else type(error)
        raise kind(error.message, hint=again if hint == "run haop adopt again" else hint) from error
