"""The checks of the local runtime before it starts anything, and the user that runs PostgreSQL."""

import os
import pwd
import shlex
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from haop.clients.postgres.binaries import Installation
from haop.clients.postgres.log import rejected_settings
from haop.core.project import Project
from haop.core.runtimes.local import processes
from haop.core.state.records.runtimes import NODE_FOLDERS, POSTGRES_PROGRAMS
from haop.errors import CommandFailed, Refused
from haop.model.config.spec import NodeSpec, upgrade_hint
from haop.model.hint import Hint
from haop.system import private_files
from haop.system.privileges import RunAs
from haop.system.programs import run

# PostgreSQL's MAXPGPATH is 1024, minus space for paths within a data directory.
_MAX_PATH = 900


def check_length(state: Path) -> None:
    """Refuse a state folder whose path is too long.

    Raises:
        Refused: PostgreSQL could not use the paths of the data directories.
    """
    if len(os.fsencode(state)) > _MAX_PATH:
        raise Refused(f"the path of {state} is too long for PostgreSQL", hint=f"at most {_MAX_PATH} bytes")


def check_writable(state: Path) -> None:
    """Refuse a state folder that cannot be created or written to."""
    present = next(folder for folder in (state, *state.parents) if folder.exists())
    if not os.access(present, os.W_OK):
        raise Refused(f"cannot write to {present}", hint="it belongs to another user, or is mounted read-only")


def check_data(data: Path, major: int, cluster: Path) -> None:
    """Refuse a data directory of another major version, or of another cluster.

    The first 8 bytes of the control file are the system identifier (pg_control.h).
    """
    with suppress(FileNotFoundError):
        if (found := private_files.first_line(data / "PG_VERSION")) != str(major):
            raise Refused(
                f"{data} has data of PostgreSQL {found}; haop.toml says {major}",
                hint=f"set postgres = {found} in haop.toml again{upgrade_hint(found, major)}",
            )
        ours = private_files.first_line(cluster / "system_identifier")
        with os.fdopen(private_files.open_regular(data / "global" / "pg_control"), "rb") as file:
            system = int.from_bytes(file.read(8), sys.byteorder)
        if str(system) != ours:
            raise Refused(
                f"{data} belongs to another cluster (system identifier {system}, not {ours})",
                hint=Hint("move it to another folder, then clone the node again: haop up", "up"),
            )


def check_port(node: NodeSpec) -> None:
    """Refuse a port that is in use."""
    if holder := processes.port_holder(node.port):
        raise Refused(
            f"port {node.port} of {node.name} is in use by {holder}",
            hint="stop it, or give the node another port in haop.toml",
        )


def check_port_unchanged(node: NodeSpec, data: Path) -> None:
    """Refuse to change the port of a running node, from the fourth line of its lock file (miscadmin.h)."""
    with suppress(FileNotFoundError, ValueError):
        with os.fdopen(private_files.open_regular(data / "postmaster.pid"), encoding="utf-8") as file:
            _, _, _, port, _, address, *_ = file.read(4096).splitlines()
        if address and port != str(node.port):  # a server that only recovers, before a rewind, listens nowhere
            raise Refused(
                f"{node.name} runs on port {port}; haop.toml says {node.port}",
                hint=f"set the port back to {port}, run haop down, then change it",
            )


def check_settings(settings: str, found: Installation) -> None:
    """Check the settings with PostgreSQL itself before they are written.

    It runs as haop's own user, if allowed: with -C PostgreSQL starts no server, and accepts root (main.c).
    """
    with tempfile.NamedTemporaryFile("w", prefix="postgresql-", suffix=".conf", encoding="utf-8") as file:
        file.write(settings)
        file.flush()
        os.fchmod(file.fileno(), 0o644)
        argv = (str(found.bindir / "postgres"), "-C", "wal_level", "-c", f"config_file={file.name}", "-D", "/")
        try:
            run(argv, run_as=found.run_as, cwd=Path("/"))
        except CommandFailed as error:
            raise rejected_settings(error.reason, file.name) from error


def copy_package(found: Installation, state: Path) -> Path:
    """Copy PostgreSQL's pip package, with its libraries, to a folder that every user can read.

    The copy appears only when it is complete.
    """
    package = found.bindir.parent.parent
    target = POSTGRES_PROGRAMS.named(str(found.major)).path(state)
    if any(letter in str(target) for letter in '$`"\\'):  # initdb runs postgres through a shell
        raise Refused(
            f'PostgreSQL cannot run in {target}: the path contains $, `, " or \\',
            hint="move the project to another folder, or install Python where the servers' user can run it",
        )
    copy = target / package.name / "pginstall" / "bin"
    if not copy.exists():
        temporary = target.with_suffix(f".{os.getpid()}")
        try:
            _copy(package, temporary)
            temporary.rename(target)
        except OSError:
            shutil.rmtree(temporary, ignore_errors=True)
            raise
    return copy


def _copy(package: Path, temporary: Path) -> None:
    """Copy file by file: the errors of `shutil.copytree` do not say that the disk is full."""
    temporary.mkdir()
    temporary.chmod(0o755)
    libraries = package.with_name(f"{package.name}.libs")
    for folder in (folder for folder in (package, libraries) if folder.is_dir()):
        for source in (folder, *sorted(folder.rglob("*"))):
            target = temporary / source.relative_to(package.parent)
            if source.is_symlink():
                target.symlink_to(source.readlink())
            elif source.is_dir():
                target.mkdir()
                target.chmod(0o755)
            else:
                shutil.copyfile(source, target)
                target.chmod(0o755 if source.stat().st_mode & 0o100 else 0o644)


def choose_user(configured: str | None, existing: Path) -> RunAs:
    """Return the user for the servers: the current user, unless that is root.

    For root: the user named in the configuration, the owner of the nodes' folder, the user behind sudo, `postgres`,
    `nobody`. No user is ever created.

    Raises:
        Refused: the configured user does not exist, or cannot be used.
    """
    if os.geteuid() != 0:
        me = pwd.getpwuid(os.geteuid())
        if configured and configured != me.pw_name:
            raise Refused(
                f"local.user is '{configured}', but haop runs as '{me.pw_name}'",
                hint="only root can run servers as another user, in a folder that belongs to root",
            )
        return RunAs(me.pw_name, me.pw_uid, me.pw_gid)
    for entry in _candidates(configured, existing):
        if entry.pw_uid:
            return RunAs(entry.pw_name, entry.pw_uid, entry.pw_gid)
    raise Refused("PostgreSQL refuses to run as root", hint="set another user under [local] in haop.toml: user = ...")


def server_user(project: Project) -> RunAs:
    """Return the user for the servers of a project's local runtime. Raises the errors of `choose_user`."""
    return choose_user(project.spec.local.user, NODE_FOLDERS.path(project))


def _candidates(configured: str | None, existing: Path) -> Iterator[pwd.struct_passwd]:
    if configured:
        try:
            entry = pwd.getpwnam(configured)
        except KeyError:
            raise Refused(f"local.user: there is no user '{configured}' on this machine") from None
        if entry.pw_uid == 0:
            raise Refused("local.user: PostgreSQL refuses to run as root", hint="set another user")
        yield entry
    with suppress(FileNotFoundError, KeyError):
        yield pwd.getpwuid(existing.lstat().st_uid)
    if sudo := os.environ.get("SUDO_UID"):
        yield pwd.getpwuid(int(sudo))
    for name in ("postgres", "nobody"):
        try:
            yield pwd.getpwnam(name)
        except KeyError:
            continue


def check_traversable(folder: Path, run_as: RunAs) -> None:
    """Refuse a folder that the user cannot enter.

    Raises:
        Refused: names the parent folder without permission, and what to do.
    """
    if not run_as.switches:
        return
    for parent in reversed([folder, *folder.parents]):
        if not parent.exists():
            return
        found = parent.stat()
        shift = 6 if found.st_uid == run_as.uid else 3 if found.st_gid == run_as.gid else 0
        if not found.st_mode >> shift & 0o1:
            raise Refused(
                f"PostgreSQL runs as '{run_as.name}', who cannot enter {parent} (mode {found.st_mode & 0o777:o})",
                hint=f"move the project to another folder, or run: chmod o+x {shlex.quote(str(parent))}",
            )
