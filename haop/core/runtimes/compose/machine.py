"""Checks whether this machine and its Docker allow a state directory: see `haop.core.project.placement`."""

import os
import platform
import sys
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.core.project import Project
from haop.core.state.records.configuration import DEFAULT_SOCKET, Placement
from haop.errors import HaopError


def best_placement(project: Project) -> Placement:
    """Return where this machine lets a cluster keep its state and run its guard.

    While Docker does not answer, that is the project's current placement.
    """
    from haop.clients.docker import engine  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    if sys.platform != "linux":
        return _without_state_directory("Docker runs in a virtual machine")
    try:
        with closing(engine.connect()) as client, engine.translate_errors("examine Docker"):
            facts = {**client.info(), "Components": client.version().get("Components", ())}
        socket = engine.socket_path()
    except HaopError:
        return project.placement
    return replace(_placement(project, facts, socket), reports_stops=not _is_podman(facts))


def _placement(project: Project, facts: Mapping[str, Any], socket: str | None) -> Placement:
    if not socket:
        return _without_state_directory("Docker is not reached through a socket")
    if project.records == project.dot_haop:  # a state directory that exists stays
        reason = obstacle(facts) or _access_problem(Path(socket))
        if reason or not project.state_directory:
            return _without_state_directory(reason or "CLUSTER_ID in .env cannot be the name of a folder")
    with suppress(OSError):
        socket = DEFAULT_SOCKET if Path(socket).samefile(DEFAULT_SOCKET) else socket
    return Placement(socket=socket, is_cgroupfs=facts.get("CgroupDriver") == "cgroupfs")


def obstacle(facts: Mapping[str, Any]) -> str | None:
    """Return why containers cannot share a folder and locks with haop's commands; None if they can.

    `facts` is the output of `docker info`.
    """
    options = {option.partition(",")[0] for option in facts.get("SecurityOptions") or ()}
    # All distributions of WSL 2 have one kernel, but each has its own files and processes.
    is_desktop = str(facts.get("OperatingSystem")).startswith(("Docker Desktop", "Rancher Desktop"))
    reasons = {
        "Docker runs in a virtual machine": is_desktop or facts.get("KernelVersion") != platform.release(),
        "Docker runs in a user namespace": bool(options & {"name=rootless", "name=userns"}),
        "Docker is a snap, which cannot write to /var/lib": str(facts.get("DockerRootDir")).startswith("/var/snap/"),
        "the engine is Podman": _is_podman(facts),
    }
    return next((reason for reason, applies in reasons.items() if applies), None)


def _is_podman(facts: Mapping[str, Any]) -> bool:
    return any("Podman" in component.get("Name", "") for component in facts["Components"])


def _access_problem(socket: Path) -> str | None:
    """Return why the current user could not enter a state directory; None if the user can.

    State directories are open to the socket's group, but know nothing of access control lists.
    """
    status = socket.stat()
    is_member = status.st_gid in {os.getegid(), *os.getgroups()} and status.st_mode & 0o020
    return None if os.geteuid() == 0 or is_member or status.st_mode & 0o002 else f"you are not in the group of {socket}"


def _without_state_directory(reason: str) -> Placement:
    return Placement(no_home=reason, no_service=reason)
