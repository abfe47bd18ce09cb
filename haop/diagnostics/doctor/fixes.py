"""The fixes of `haop doctor --fix`: only safe ones, each with a line in `haop events`."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass

from haop.application import exposed_backups, exposed_secrets
from haop.clients.etcd import client
from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration, render, up_steps
from haop.core.operations.sidecar_restart import restart_sidecars
from haop.core.project import ENV, Project
from haop.core.project.audit import audited
from haop.core.runtimes.local import preflight
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.runtimes import NODE_FOLDERS
from haop.diagnostics.doctor.checks.containers import is_fenced_but_restartable
from haop.diagnostics.doctor.checks.servers import unknown_slots
from haop.diagnostics.doctor.checks.static import owner_only
from haop.diagnostics.doctor.facts import Facts
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.diagnosis import ContainerFacts
from haop.model.finding import Gap
from haop.system.progress import NO_PROGRESS


@dataclass(frozen=True, slots=True)
class Fix:
    """One step, which repairs the findings of one code."""

    code: str
    title: str  # for example "chmod 600 .env"
    apply: Callable[[], None]
    node: str | None = None
    question: str | None = None  # asked first if the step cannot be undone
    edits_configuration: bool = False


def plan(project: Project, facts: Facts) -> tuple[Fix, ...]:
    """The fixes for these facts; an unreadable `.env` hides some of them, which the next run finds."""
    return (
        *_file_modes(project, facts),
        *_gitignore(project, facts),
        *_stack(project, facts),
        *_exposed_secrets(project, facts),
        *_etcd(project, facts),
        *(_cluster(project, facts) if facts.spec.deployment.manages_nodes else ()),
        *_exposed_backups(project, facts),  # It is last, because it outdates `project`.
    )


def apply(project: Project, fix: Fix) -> None:
    """Apply a fix and record it in `haop events`.

    Raises:
        HaopError: the fix failed.
    """
    with audited(project, "doctor --fix", node=fix.node) as outcome:
        fix.apply()
        outcome.detail = f"{fix.code}: {fix.title}"


def _file_modes(project: Project, facts: Facts) -> Iterator[Fix]:
    mode = facts.project.env_mode
    readable = [("env-readable", ENV, mode)] if mode is not None and mode & 0o077 else []
    readable += [("secrets-readable", path, mode) for path, mode in facts.project.exposed]
    for code, path, mode in readable:
        assert mode is not None
        yield Fix(code, f"chmod {owner_only(mode):o} {path}", _chmod(project, path, owner_only(mode)))


def _chmod(project: Project, path: str, mode: int) -> Callable[[], None]:
    """Change a mode. In the nodes' folders, act as the servers' user, who could replace the file with a symlink."""

    def change() -> None:
        is_node_file = path.startswith(f"{NODE_FOLDERS.in_project}/")
        with preflight.server_user(project).files() if is_node_file else nullcontext():
            (project.root / path).chmod(mode)

    return change


def _gitignore(project: Project, facts: Facts) -> Iterator[Fix]:
    git = facts.project.git
    if isinstance(git, Gap) or not git.unignored:
        return
    lines = [path for path in (ENV, DOT_HAOP) if any(each.startswith(path) for each in git.unignored)]

    def add() -> None:
        path = project.root / ".gitignore"
        text = path.read_text(encoding="utf-8") if path.exists() else ""
        path.write_text(
            text + ("" if not text or text.endswith("\n") else "\n") + "\n".join(lines) + "\n", encoding="utf-8"
        )

    yield Fix("not-ignored", f"add {' and '.join(lines)} to .gitignore", add)


def _stack(project: Project, facts: Facts) -> Iterator[Fix]:
    """Yield the fix that renders a stale `stack/`, unless a file was edited by hand."""
    stack = facts.project.stack
    if isinstance(stack, Gap) or stack.edited or not (stack.stale or stack.mounts_missing):
        return
    yield Fix("stack-stale", "haop render", lambda: _render(project))


def _render(project: Project) -> None:
    render.refresh(Cluster.of(project))


def _exposed_secrets(project: Project, facts: Facts) -> Iterator[Fix]:
    if exposed_secrets.CODE in facts.finding_codes:
        title = "move haop's passwords and keys out of the application's folder, and leave links"
        yield Fix(exposed_secrets.CODE, title, lambda: exposed_secrets.repair(project))


def _exposed_backups(project: Project, facts: Facts) -> Iterator[Fix]:
    def move() -> None:
        cluster = Cluster.of(desired_configuration.applied_project(project.root))
        exposed_backups.move(cluster)
        cluster = exposed_backups.follow_move(cluster)
        if facts.primary:  # A stopped cluster gets the new path from its next `haop up`.
            up_steps.run_unattended(cluster, NO_PROGRESS)
            cluster = Cluster.of(desired_configuration.applied_project(project.root))
            restart_sidecars(cluster, [*ReceivesWal.among(cluster.project.spec.sidecars)], NO_PROGRESS)

    if exposed_backups.CODE in facts.finding_codes:
        title = "move the backups to a folder beside the application's, and leave a link"
        yield Fix(exposed_backups.CODE, title, move, edits_configuration=True)


def _etcd(project: Project, facts: Facts) -> Iterator[Fix]:
    if "etcd-full" in facts.finding_codes:
        title = "compact and defragment etcd, disarm its alarm"
        yield Fix("etcd-full", title, lambda: client.reclaim_space(client.members(project.spec), project.tls))


def _cluster(project: Project, facts: Facts) -> Iterator[Fix]:
    for name, container in facts.containers.items():
        if isinstance(container, ContainerFacts) and is_fenced_but_restartable(container):
            yield Fix(
                "fenced-restarts", f"set restart policy of {name} to no", _disable_restart(project, name), node=name
            )
    if not (primary := facts.primary):
        return
    if missing := [finding.node for finding in facts.finding_codes.get("slot-missing", ()) if finding.node]:
        slots = [facts.spec.node(node).slot for node in missing]
        create = _on_node(project, primary.name, lambda link: replication.ensure_slots(link, slots))
        yield Fix("slot-missing", f"create slots on {primary.name}: {', '.join(slots)}", create, node=primary.name)
    for node, slot in unknown_slots(facts):
        if slot.physical:
            drop = _on_node(project, node, lambda link, name=slot.name: replication.drop_slots(link, [name]))
            question = f"Drop slot {slot.name} on {node}? Its user (a backup tool, for example) must start over."
            yield Fix("slot-unknown", f"drop slot {slot.name} on {node}", drop, node=node, question=question)


def _on_node(project: Project, node: str, act: Callable[..., None]) -> Callable[[], None]:
    def run() -> None:
        cluster = Cluster.of(project)
        with connected(cluster.runtime.endpoint(node), cluster.accounts.admin) as link:
            act(link)

    return run


def _disable_restart(project: Project, name: str) -> Callable[[], None]:
    def run() -> None:
        from haop.clients.docker.containers import Containers  # noqa: PLC0415 - 150 ms, only for users of Docker

        Containers(project.spec.name, Cluster.of(project).secrets.cluster_id).set_restart(name, "no")

    return run
