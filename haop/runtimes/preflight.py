"""The checks of the local runtime before it starts anything. Each refuses with the reason and a hint."""

import os
import shutil
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from haop.errors import CommandFailed, Refused
from haop.model.config.spec import NodeSpec
from haop.postgres.binaries import Installation
from haop.postgres.log import complaints
from haop.runtimes import private_files, processes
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
                hint=f"set postgres = {found} in haop.toml; to upgrade, dump and restore into a new cluster",
            )
        ours = private_files.first_line(cluster / "system_identifier")
        with os.fdopen(private_files.regular(data / "global" / "pg_control"), "rb") as file:
            system = int.from_bytes(file.read(8), sys.byteorder)
        if str(system) != ours:
            raise Refused(
                f"{data} belongs to another cluster (system identifier {system}, not {ours})",
                hint="move it to another folder, then clone the node again: haop up",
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
        with os.fdopen(private_files.regular(data / "postmaster.pid"), encoding="utf-8") as file:
            process, _, _, port, *_ = file.read(4096).splitlines()
        # A negative process ID: a single-user server, as pg_rewind starts it; it has no port.
        if port != str(node.port) and not process.startswith("-"):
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
            errors = complaints(error.message.partition(": ")[2]).replace(file.name, "stack/postgresql.conf")
            hint = "correct [postgres.parameters] in haop.toml"
            raise Refused(f"PostgreSQL rejects its settings: {errors}", hint=hint) from error


def copied(found: Installation, state: Path) -> Path:
    """Copy PostgreSQL's pip package, with its libraries, to a folder that every user can read.

    The copy appears only when it is complete.
    """
    package = found.bindir.parent.parent
    target = state / f"postgres-{found.major}"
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
    beside = package.with_name(f"{package.name}.libs")
    for folder in (folder for folder in (package, beside) if folder.is_dir()):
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
