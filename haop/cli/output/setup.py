"""The results of `haop init`, `join` and `render`."""

from collections.abc import Iterator
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

from rich.text import Text

from haop.addons.web.config import Web
from haop.backup.config import Archive
from haop.cli.output import Part, Result, styled, verbatim
from haop.core.operations.init import ALLOW_REMARK, InitResult
from haop.core.operations.render import Rendering, summary
from haop.core.project import Project
from haop.model.text import escape_controls

if TYPE_CHECKING:  # `haop up` loads this module
    from haop.core.operations.join import Joined

_SPLIT_FILES = (
    "the machines do not share the application's files: if it keeps uploads, copy them here, and run it on one "
    "machine at a time; else each machine gets only a part of them"
)


def initialised(done: InitResult, directory: Path, *, has_store: bool = False) -> Result:
    root, spec = done.project.root, done.project.spec
    if not done.created:
        return Result([Text(f"{root} is already a project; nothing changed")])
    ports = ", ".join(f"{node.name} on {node.port}" for node in spec.nodes)
    head = f"{root}: cluster '{spec.name}', PostgreSQL {spec.postgres}, {spec.runtime}, {spec.durability}, {ports}"
    lines: list[Part] = [Text(head)]
    if spec.sizing:
        lines.append(f"sized for this machine: {', '.join(map(' '.join, spec.sizing.items()))}")
    if archive := Archive.among(spec.sidecars).get(Archive.name):
        lines.append(f"backups: {archive.repository}")
        if archive.accept_same_disk and not (archive.second_host or has_store):
            lines.append("note: that is on the disk of the database: if it fails, both are gone")
    if spec.hosts and len(spec.hosts.machines) > 1:
        lines.append(ALLOW_REMARK)
    if done.runtime_reason:
        lines.append(f"runtime {spec.runtime}: {done.runtime_reason}")
    if isinstance(web := spec.sidecars.get(Web.name), Web):
        lines.append(f"Django application, after haop up: http://127.0.0.1:{web.port}/ and /api/health/")
    step = "" if directory == Path() else f"cd {quote(str(directory))} && "
    last = Text(f"settings: haop.toml; passwords: .env; next: {step}haop up")
    return Result([*lines, *git_clean_warning(done.project), last])


def git_clean_warning(project: Project) -> Iterator[Part]:
    """Yield the way back from `git clean -x`, for `init` and the first `up`."""
    if project.repository:
        note = "git clean -x deletes .env; once the cluster has run, haop join writes it again"
        yield styled(f"{project.repository} is a git work tree: {note}", "dim", err=True)


def joined(done: Joined, working_folder: Path) -> Result:
    root, spec = done.project.root, done.project.spec
    if service := spec.hosts and spec.application.service:
        step = f"on this machine {service} leads to {spec.name}; next, with any -f: docker compose up --detach"
        return Result([styled(f"warning: {_SPLIT_FILES}", "yellow", err=True), Text(step)])
    if done.host:
        return Result([Text(f"read .env and the cluster's CA from {done.host}; next: haop status")])
    files = f"wrote {summary(done.written)}" if done.written else "no file was missing"
    step = "" if root == working_folder.resolve() else f"cd {quote(str(root))} && "
    return Result([f"{root}: cluster '{spec.name}', {files}; next: {step}haop status"])


def rendered(changes: Rendering, *, check: bool) -> Result:
    text: Part = "stack/ is up to date"
    if changes.stale and check:
        text = verbatim(escape_controls("".join(changes.diffs.values())) or "stack/ is up to date", end="")
    elif changes.stale:
        text = Text(f"stack/: wrote {summary(changes.diffs)}")
    document = {"schema": "haop.render/1", "stale": changes.stale and check, "changed": dict(changes.diffs)}
    return Result([text], document, 3 if check and changes.stale else 0)
