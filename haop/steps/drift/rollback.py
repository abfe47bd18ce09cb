"""Keeps an edit of the configuration from leaving nodes that do not start.

All nodes read one `postgresql.conf`, and a node may restart when no haop runs. So an edit is first tried on throwaway
data. If a node fails nevertheless, the applied configuration goes back; the project folder keeps the edit.
"""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path, PurePosixPath

from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration, sizing, status, up
from haop.core.operations.apply import apply
from haop.core.project import ENV, Edit, Project, audit, differences, env_file, loading
from haop.errors import HaopError, NodeEnded, Refused
from haop.model.config.sections import SERVER_ENV
from haop.model.service import State
from haop.model.status import Unreachable
from haop.steps.drift.records import FALLBACK, Fallback
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated

Start = Callable[[Cluster], status.Assessment]

_EVENT = "take back edit"
_TABLES = ("postgres", "compose", "local")  # they decide whether a node starts
_TLS_FILES = ("ssl_crl_file", "ssl_dh_params_file")  # a server needs them to start, and may have them among its data


def guarded(
    cluster: Cluster, operator: Operator, start: Start, *, recover: Start | None = None, reaches_all: bool = True
) -> status.Assessment:
    """Call `start`, which applies the cluster's configuration and starts or restarts nodes.

    Args:
        cluster: with the desired configuration.
        operator: reports the steps, and agrees to the restart of nodes that have the edit already.
        start: the command.
        recover: starts the nodes with the previous configuration; by default as `haop up` does.
        reaches_all: whether all nodes run with the configuration afterwards, unless a finding says otherwise.

    Raises:
        Refused: the nodes would not start with that configuration; nothing was changed.
        HaopError: `start` has failed; if a node has failed in it, the previous configuration is applied again.
    """
    project = cluster.project
    if not cluster.deployment.manages_nodes:
        return start(cluster)
    applied = desired_configuration.applied_project(project.root)
    if not applied.is_applied or applied.spec.postgres != project.spec.postgres:
        return start(cluster)
    fallback = _fallback(applied)
    recover = recover or partial(up.up, progress=operator, consent=operator.consent, declarations=False)
    edit = _Edit(project.root, fallback, _changed_keys(fallback, project), operator, recover)
    if edit.keys:
        if _digest(project) != _digest(applied):
            edit.require_start(cluster)
        with tolerated("a later command cannot take this edit back", OSError):  # the edit may make room on a full disk
            FALLBACK.write(project, replace(fallback, digests=(_digest(applied), _digest(project))))
    with edit.taken_back_on_error() if edit.keys else nullcontext():
        assessment = start(cluster)
    if reaches_all and FALLBACK.exists(project) and all(each.code != "restart-needed" for each in assessment.findings):
        FALLBACK.remove(project)
    return assessment


def _fallback(applied: Project) -> Fallback:
    """Return the last configuration that has worked: the applied one, unless that has yet to start all nodes."""
    stored = FALLBACK.read_if_intact(applied)
    # An upgrade, or another operator, may have applied a third configuration since.
    return stored if stored and _digest(applied) in stored.digests else Fallback(applied.config, _variables(applied))


def _variables(project: Project) -> dict[str, str]:
    return {key: value for key, value in env_file.values(project.text(ENV)).items() if key.startswith(SERVER_ENV)}


def _digest(project: Project) -> str:
    spec = project.spec
    parts = (spec.postgres, spec.compose, spec.local, spec.sizing, spec.parameters, _variables(project))
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:32]


def _changed_keys(fallback: Fallback, project: Project) -> list[str]:
    keys = differences.changed_keys(fallback.config, project.config)
    variables = {name for name, _ in fallback.variables.items() ^ _variables(project).items()}
    return [*(key for key in keys if key.partition(".")[0] in _TABLES), *sorted(variables)]


def _with_fallback(project: Project, fallback: Fallback) -> Cluster:
    """Return the cluster with the previous keys of its nodes only: passwords, roles and services have changed."""
    variables = {**dict.fromkeys(_variables(project)), **fallback.variables}
    edits = (
        desired_configuration.reset_to(fallback.config, *_TABLES),
        Edit(ENV, partial(env_file.with_values, changes=variables)),
    )
    return Cluster.of(replace(loading.with_edits(project, *edits), edits=()))  # so they never reach the folder


def _start_failure(cluster: Cluster) -> str | None:
    node = cluster.engine.services()[cluster.project.spec.nodes[0].name]
    omitted = "".join(f"\n{name} = ''" for name in _TLS_FILES if _names_file_among_data(cluster, name))
    return cluster.runtime.start_failure(cluster.settings() + omitted, node.secrets)


def _names_file_among_data(cluster: Cluster, setting: str) -> bool:
    """Return whether a setting names a file that each node has in its data directory, which a trial lacks."""
    spec, data = cluster.project.spec, cluster.runtime.data
    if not (data and (value := spec.parameters.get(setting))):
        return False
    if (path := PurePosixPath(value)).is_absolute() and not path.is_relative_to(spec.layout.data):
        return False
    nodes = [node.name for node in spec.nodes if cluster.runtime.state(node.name).state is not State.ABSENT]
    return bool(nodes) and all(data.has_file(name, path) for name in nodes)


def _starts(cluster: Cluster) -> bool:
    with suppress(Refused):  # its programs may be uninstalled
        return not _start_failure(cluster)
    return False


@dataclass(frozen=True, slots=True)
class _Edit:
    """The difference between the last configuration that has worked, and the one that a command applies."""

    root: Path
    fallback: Fallback
    keys: list[str]
    operator: Operator
    recover: Start

    def __str__(self) -> str:
        return f"the edit of {', '.join(self.keys)}"

    def require_start(self, cluster: Cluster) -> None:
        """Refuse a configuration with which a server does not start, although it does with the previous one."""
        cluster.runtime.check(cluster.settings())  # these two name the cause more exactly
        sizing.require_memory(cluster.project.spec)
        with self.operator.step("try the configuration on throwaway data"):
            if (reason := _start_failure(cluster)) and _starts(_with_fallback(cluster.project, self.fallback)):
                hint = "correct that edit, or take it back; the cluster keeps its configuration"
                raise Refused(f"the nodes would not start with {self}: {reason}", hint=hint)

    @contextmanager
    def taken_back_on_error(self) -> Iterator[None]:
        """Apply the previous configuration again if a node fails in the block, or is down when the block fails."""
        try:
            yield
        except KeyboardInterrupt:
            with suppress(HaopError, OSError):  # the next `haop up` finds the record
                if _failed_nodes(applied := desired_configuration.applied_project(self.root)):
                    with self.operator.step(f"take back {self}"):  # Ctrl-C starts nothing: the guard does
                        apply(_with_fallback(applied, self.fallback), self.operator)
                    audit.record(applied, _EVENT, ", ".join(self.keys))
            raise
        except HaopError as error:
            if error.exit_code == Refused.exit_code:
                raise
            applied = desired_configuration.applied_project(self.root)
            ended = {each.node for each in (error, error.__cause__) if isinstance(each, NodeEnded)}
            if not (failed := ended | _failed_nodes(applied)) or not self._take_back(applied, error, failed):
                raise
            hint = "correct that edit, then repeat the command"
            # Without its cause, whose notes say that the database is down.
            raise HaopError(f"haop has taken back {self}, and the nodes run again: {error}", hint=hint) from None

    def _take_back(self, applied: Project, error: HaopError, failed: set[str]) -> bool:
        """Start the nodes with the previous configuration. If that fails too, add a note to the error."""
        self.operator.warn(f"{error}; taking back {self}")
        try:
            self.recover(_with_fallback(applied, self.fallback))
        except HaopError as second:
            if failed & _answering_nodes(applied):  # the edit has stopped that node, and would do so again
                audit.record(applied, _EVENT, f"{', '.join(self.keys)}: {error}")
                note = f"haop has taken back {self}, but another error remains: {second}"
                error.__notes__ = [note, *getattr(second, "__notes__", ())]  # its own say that the database is down
                return False
            # The edit is not the cause, and other nodes may need it.
            with tolerated("the nodes keep the previous configuration", HaopError, OSError):
                apply(Cluster.of(applied), self.operator)
            kept = f"the previous configuration fails too, so haop has kept {self}: {second}"
            error.__notes__ = [kept, *getattr(error, "__notes__", ())]  # the last one says whether the database runs
            return False
        audit.record(applied, _EVENT, f"{', '.join(self.keys)}: {error}")
        return True


def _failed_nodes(applied: Project) -> set[str]:
    """Return the nodes with usable data that do not answer; none if haop cannot see that."""
    with suppress(HaopError):  # without evidence of a failure, the edit stays
        silent = (node for node in Cluster.of(applied).engine.observe().nodes if isinstance(node, Unreachable))
        return {
            node.name
            for node in silent
            if node.service.state in {State.STOPPED, State.RUNNING} and not node.service.needs_rebuild
        }
    return set()


def _answering_nodes(applied: Project) -> set[str]:
    with suppress(HaopError):  # the caller then reports the error of the start
        return {node.name for node in Cluster.of(applied).engine.observe().reachable}
    return set()
