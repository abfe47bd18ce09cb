"""The files that operators share through the hosts, and not through git: `.env` and the certificate authority.

A copy is stored with each node, readable only by root, who can read every password of the cluster anyway. A version
number distinguishes an operator's change from an update that a host has missed.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any

from haop.core.project import ENV, Project, applied, private_folder, shared_configuration
from haop.core.runtimes.hosts.stack import FILES, HostStack, packed
from haop.core.state.records.configuration import CERTIFICATE, PRIVATE_KEY, TLS_FOLDER
from haop.core.state.records.runtimes import SHARED_FILES, SharedFiles
from haop.errors import HaopError, Refused
from haop.system import state_file

BEHIND = f"{ENV} was changed on another machine, and the cluster uses that one"
TAKE_OVER = f"take it over: move {ENV} and {TLS_FOLDER.in_project} away, then haop join"
_NAMES = (ENV, CERTIFICATE.named("ca").in_project, PRIVATE_KEY.named("ca").in_project)
_DOCUMENT = "operator.json"


def fetch(stack: HostStack, node: str) -> SharedFiles | None:
    """Return the `.env` and certificate authority that are stored with a node; None if it has no container yet.

    Raises:
        HaopError: the host does not answer.
    """
    text = stack.containers.files.read(node, FILES / _DOCUMENT) if stack.containers.inspect(node) else None
    return _parsed(json.loads(text)) if text else None


def with_applied_env(project: Project) -> Project:
    """Return the project with the `.env` that etcd names as applied, from the first host that has it.

    Writes nothing.
    """
    if not (configuration := shared_configuration.read(project)):
        return project
    for node in project.spec.nodes:
        host = project.spec.hosts.host(project.spec.host_of(node.name))
        with suppress(HaopError):  # `haop status` reports the host, and a password that does not work
            if shared := fetch(HostStack(project, None, host), node.name):
                fetched = replace(project, env=shared.files[ENV])
                if configuration.env_in(fetched):
                    return fetched
    return project


def write(project: Project, shared: SharedFiles) -> None:
    """Write the files into the project with mode 0600; `.env` last, so that an interrupted run can be repeated.

    Raises:
        Refused: one of the files exists, with other content.
    """
    paths = {project.root / name: content for name, content in shared.files.items()}
    if other := next((path for path, text in paths.items() if path.exists() and path.read_text() != text), None):
        raise Refused(f"{other} exists, and is not that of this cluster", hint="move it away")
    private_folder.settle(project.root)
    for path, content in sorted(paths.items(), key=lambda entry: entry[0].name == ENV):
        state_file.replace(path.resolve(), content, mode=0o600)
    _remember(project, shared)


def resolve_version(project: Project, newest: SharedFiles | None) -> None:
    """Decide which version this folder's files are, before they are written to the hosts.

    Args:
        project: the project with the local files.
        newest: the newest copy on the hosts.

    Raises:
        Refused: an operator has changed the files on another machine, and this folder would undo that.
    """
    own, known = _own(project), SHARED_FILES.read(project)
    if newest and newest.files == own:
        # An older file in the folder would otherwise count as a change of the newest one.
        if not project.is_applied or applied.env_path(project) == project.root / ENV:
            _remember(project, newest)
        return
    if is_behind(project, newest):
        raise Refused(BEHIND, hint=TAKE_OVER)
    if known is None or known.files != own:
        _remember(project, SharedFiles(known.version + 1 if known else 1, own))


def is_behind(project: Project, newest: SharedFiles | None) -> bool:
    """Return whether the hosts have other files than this folder, and it was not this folder that changed."""
    if not newest or newest.files == _own(project):
        return False
    known = SHARED_FILES.read(project)
    return known is None or (newest.version >= known.version and newest.files != known.files)


def share(stack: HostStack, project: Project, node: str) -> None:
    """Store `.env` and the certificate authority with a node, unless it has the current ones."""
    shared = SHARED_FILES.read(project) or SharedFiles(1, _own(project))
    if shared.files == _own(project) and fetch(stack, node) != shared:  # else this folder knows only older ones
        stack.containers.files.put(node, FILES, packed({_DOCUMENT: json.dumps(asdict(shared))}, 0))


def _own(project: Project) -> dict[str, str]:
    known = SHARED_FILES.read(project)
    files = (
        dict(known.files) if known and project.is_applied else {}
    )  # the hosts must not lose what the folder has lost
    files[ENV] = project.text(ENV).replace("\r\n", "\n").replace("\r", "\n")
    for name in _NAMES:
        if name != ENV and (path := project.root / name).exists():
            files[name] = path.read_text(encoding="utf-8")
    return files


def _parsed(document: Mapping[str, Any]) -> SharedFiles:
    return SharedFiles(document["version"], {name: text for name, text in document["files"].items() if name in _NAMES})


def _remember(project: Project, shared: SharedFiles) -> None:
    if shared != SHARED_FILES.read(project):
        SHARED_FILES.write(project, shared)
