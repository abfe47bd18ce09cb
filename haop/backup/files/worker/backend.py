"""Tells restic how to reach its repository.

restic's own backends write each file atomically. rclone is needed to read earlier versions of a bucket, and for a store
that refuses deletions.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Self

from haop.backup.files.protocol import BACKUPS, WORK
from haop.backup.files.worker.lister import BucketLister, Lister, LocalLister, SftpLister
from haop.backup.layout import FILE_SNAPSHOTS, IDENTIFIER
from haop.backup.sftp_address import SftpAddress
from haop.backup.store import failures
from haop.backup.store.remote import Store, rclone_variables
from haop.errors import CommandFailed, HaopError
from haop.system import programs, state_file
lazy from haop.backup.files.worker import rest_server

_OF_OTHERS = 0o077
_KEY, _KNOWN_HOSTS, _ASKPASS = (Path(WORK, name) for name in ("key", "known_hosts", "askpass"))


@dataclass(frozen=True, slots=True)
class Backend:
    """restic's options and variables for one repository."""

    options: tuple[str, ...]
    environment: Mapping[str, str] = field(repr=False)
    lister: Lister
    folder: Path | None = None  # of a repository on this machine
    refuses_deletion: bool = False

    def below(self, name: str) -> Self:
        """Return the backend of the repository in a subfolder."""
        environment = {**self.environment}
        environment["RESTIC_REPOSITORY"] = f"{environment['RESTIC_REPOSITORY'].rstrip('/')}/{name}"
        return replace(self, environment=environment, lister=self.lister.below(name))

    def keep_private(self, *, is_behind_closed_folder: bool) -> None:
        """Close a repository on this machine to other users, because it has no password.

        Raises:
            HaopError: its file system has no modes, and no folder above it is closed.
        """
        if not self.folder:
            return
        (top := self.folder / FILE_SNAPSHOTS).mkdir(0o700, exist_ok=True)
        if top.stat().st_mode & _OF_OTHERS:
            with suppress(PermissionError):  # exFAT refuses that, and other file systems ignore it.
                top.chmod(0o700)
        if top.stat().st_mode & _OF_OTHERS and not is_behind_closed_folder:
            raise HaopError(
                "all users could read the snapshots, because the disk for backups has no modes: mount it "
                "below a folder that other users cannot enter, or add an offsite store"
            )


def connect(store: Store | None, *, writes: bool) -> Backend:
    """Return the backend for the store; without one, for the folder of the database's backups."""
    found = _in_store(store, writes=writes) if store else _in_folder()
    return found if writes else replace(found, options=(*found.options, "--no-lock"))


def _in_folder() -> Backend:
    """Return the backend of a repository that, like the database's backups beside it, needs no password."""
    folder = Path(BACKUPS, FILE_SNAPSHOTS)
    if not (Path(BACKUPS, IDENTIFIER).exists() or folder.exists()):
        raise HaopError("the folder for backups has no backups: is its disk mounted?")
    if folder.is_symlink():
        raise HaopError(f"{FILE_SNAPSHOTS} in the folder for backups is a symbolic link")
    environment = {"RESTIC_REPOSITORY": str(folder)}
    return Backend(("--insecure-no-password",), environment, LocalLister(str(folder)), folder=Path(BACKUPS))


def _in_store(store: Store, *, writes: bool) -> Backend:
    options, environment = _sftp(store, store.sftp) if store.sftp else _s3(store)
    environment["RESTIC_PASSWORD"] = store.password
    options += (f"--limit-upload={store.upload_kibibytes}",)
    remote = f"store:{store.path}/{FILE_SNAPSHOTS}/"
    if store.as_of and (address := rest_server.serve_earlier_versions(remote, _rclone_environment(store))):
        return Backend((), environment | {"RESTIC_REPOSITORY": f"rest:{address}"}, _lister(store, environment))
    lister = _lister(replace(store, as_of=""), environment)
    if writes and _refuses_deletion(remote, rclone := _rclone_environment(store)):
        address = rest_server.serve_without_locks(remote, rclone)
        return Backend((), environment | {"RESTIC_REPOSITORY": f"rest:{address}"}, lister, refuses_deletion=True)
    return Backend(options, environment, lister)


def _lister(store: Store, environment: Mapping[str, str]) -> Lister:
    path = f"{store.path}/{FILE_SNAPSHOTS}"
    if not (server := store.sftp):
        return BucketLister(f"store:{path}", _rclone_environment(store))
    # ssh takes the first value of an option, so -b does not turn the password off.
    argv = ("sftp", "-F", "none", "-P", str(server.port), "-o", f"User={server.user}", *_ssh_options(store), "-b", "-")
    return SftpLister(path, (*argv, server.host), environment)


def _s3(store: Store) -> tuple[tuple[str, ...], dict[str, str]]:
    endpoint = store.endpoint.rstrip("/") or "https://s3.amazonaws.com"
    return ("--option=s3.bucket-lookup=path",) if store.endpoint else (), {
        "RESTIC_REPOSITORY": f"s3:{endpoint}/{store.path}/{FILE_SNAPSHOTS}",
        "AWS_ACCESS_KEY_ID": store.key_id,
        "AWS_SECRET_ACCESS_KEY": store.key,
        "AWS_DEFAULT_REGION": store.region or ("us-east-1" if store.endpoint else ""),  # as rclone signs
    }


def _sftp(store: Store, server: SftpAddress) -> tuple[tuple[str, ...], dict[str, str]]:
    _KNOWN_HOSTS.write_text(store.known_hosts, encoding="utf-8")
    state_file.replace(_KEY, f"{store.key}\n", mode=0o600, durable=False)
    state_file.replace(_ASKPASS, f"#!/bin/sh\nexec cat {_KEY}\n", mode=0o700, durable=False)
    options = " ".join(_ssh_options(store))
    command = f"ssh -F none -l {server.user} -p {server.port} {options} {server.host} -s sftp"
    return (f"--option=sftp.command={command}",), {
        "RESTIC_REPOSITORY": f"sftp:{server.host}:{store.path}/{FILE_SNAPSHOTS}",
        "SSH_ASKPASS": str(_ASKPASS),
        "SSH_ASKPASS_REQUIRE": "force",
    }


def _ssh_options(store: Store) -> list[str]:
    by_key, by_password = (f"IdentityFile={_KEY}", "BatchMode=yes"), ("NumberOfPasswordPrompts=1", "BatchMode=no")
    settings = (
        f"UserKnownHostsFile={_KNOWN_HOSTS}",
        "StrictHostKeyChecking=yes",
        "UpdateHostKeys=no",
        "ConnectTimeout=20",
        "ServerAliveInterval=20",
        *(by_key if store.has_private_key else by_password),
    )
    return [word for each in settings for word in ("-o", each)]


def _rclone_environment(store: Store) -> dict[str, str]:
    variables = rclone_variables(store, key_file=_KEY, known_hosts=_KNOWN_HOSTS)
    # An old rclone would ask for the version of each upload, which Cloudflare R2 refuses.
    return variables | {"HOME": WORK, "RCLONE_LOW_LEVEL_RETRIES": "2", "RCLONE_S3_NO_HEAD": "true"}


def _refuses_deletion(remote: str, environment: Mapping[str, str]) -> bool:
    """Return whether the store has answered the deletion of a new object with a refusal.

    Any other failure proves nothing, and restic keeps its locks. If the store cannot be written, restic says why.
    """

    def failure(*arguments: str) -> failures.Cause | None:
        try:
            programs.run(("rclone", *arguments, f"{remote}deletion-test"), environment=environment)
        except CommandFailed as error:
            return failures.classify(error.reason)
        return None

    content = Path(WORK, "deletion-test")
    content.write_bytes(os.urandom(8))
    failure("deletefile")  # the retention of an old object may have ended
    return not failure("copyto", "--ignore-existing", str(content)) and failure("deletefile") in failures.REFUSALS
