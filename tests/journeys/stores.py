"""Real servers for the offsite store, which the hosts of the lab reach at one address of this machine."""

import getpass
import json
import shutil
import socket
import subprocess
from collections.abc import Callable
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from haop.system.waiting import wait_until
from tests import support
from tests.backup.sftp import new_key
from tests.backup.store import BUCKET, KEY, KEY_ID
from tests.journeys.owner import Shell


@dataclass
class Store:
    url: str
    variables: dict[str, str]  # for `--offsite`
    objects: Callable[[], dict[str, object]]  # the time at which each was written, by its encrypted name


@contextmanager
def seaweedfs(folder, address):
    """Start an S3 server that checks signatures. Its other parts listen on loopback."""
    if not shutil.which("micromamba"):
        pytest.skip("SeaweedFS comes from conda-forge, and micromamba is not installed")
    prefix, channel = folder / "seaweedfs", ("--override-channels", "--channel=conda-forge")
    Shell(None, folder).run("micromamba", "create", "--yes", f"--prefix={prefix}", *channel, "--no-deps", "seaweedfs")
    identity = {"name": "owner", "credentials": [{"accessKey": KEY_ID, "secretKey": KEY}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    ports = {name: support.free_ports(1) for name in names}
    options = {
        **ports,
        "dir": folder,
        "ip": "127.0.0.1",
        "master.telemetry": "false",
        "master.peers": "none",
        "master.volumeSizeLimitMB": 256,
        "volume.max": 30,
        "s3": "true",
        "s3.ip.bind": address,
        "s3.port.iceberg": 0,
        "s3.config": folder / "s3.json",
    }
    argv = (prefix / "bin/weed", "server", *(f"-{name}={value}" for name, value in options.items()))
    endpoint = f"http://{address}:{ports['s3.port']}"
    try:
        with _listening(argv, folder, address, ports["s3.port"]):
            (bucket := _bucket(endpoint, KEY)).create()
            with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
                _bucket(endpoint, "another key").put_object(Key="refused", Body=b"")
            yield Store(
                f"s3://{BUCKET}/news",
                {"OFFSITE_ENDPOINT": endpoint, "OFFSITE_KEY_ID": KEY_ID, "OFFSITE_KEY": KEY},
                lambda: {each.key: each.last_modified for each in bucket.objects.all()},
            )
    finally:
        for port in ports.values():
            for path in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):  # noqa: S108 - SeaweedFS puts them there
                path.unlink()


@contextmanager
def sftp(folder, address):
    """Start OpenSSH's server for one private key."""
    port, host_key, files = support.free_ports(1), new_key(folder / "host"), folder / "store"
    new_key(folder / "user")
    options = {
        "ListenAddress": f"{address}:{port}",
        "HostKey": folder / "host",
        "AuthorizedKeysFile": folder / "user.pub",
        "StrictModes": "no",
        "PidFile": "none",
        "Subsystem": "sftp internal-sftp",
        "ForceCommand": "internal-sftp",
        "PasswordAuthentication": "no",
    }
    Path("/run/sshd").mkdir(exist_ok=True)
    argv = (shutil.which("sshd"), "-D", "-f", "/dev/null", *(f"-o{key} {value}" for key, value in options.items()))

    def objects():
        # An upload in progress has a temporary name, which is gone a moment later.
        listed = Shell(None, folder).attempt("find", files, "-type", "f", "-printf", "%P %T@\n").stdout
        return dict(line.split() for line in listed.splitlines())

    with _listening(argv, folder, address, port):
        variables = {"OFFSITE_HOST_KEY": host_key, "OFFSITE_KEY": (folder / "user").read_text()}
        yield Store(f"sftp://{getpass.getuser()}@{address}:{port}{files}", variables, objects)


@contextmanager
def sftp_with_password(folder, address):
    """Start rclone's SFTP server, which needs no account of this machine for a password."""
    port, host_key, files = support.free_ports(1), new_key(folder / "host"), folder / "store"
    files.mkdir()
    login = ("--user", "shop", "--pass", KEY, "--authorized-keys", "", "--key", folder / "host")
    argv = ("rclone", "serve", "sftp", files, "--addr", f"{address}:{port}", "--dir-cache-time", "0", *login)
    with _listening(argv, folder, address, port):
        yield Store(f"sftp://shop@{address}:{port}/shop", {"OFFSITE_HOST_KEY": host_key, "OFFSITE_KEY": KEY}, dict)


def _bucket(endpoint, key):
    session = boto3.Session(KEY_ID, key, region_name="us-east-1")
    return session.resource("s3", endpoint_url=endpoint, config=Config(proxies={})).Bucket(BUCKET)


@contextmanager
def _listening(argv, folder, address, port):
    def listens():
        with suppress(OSError), socket.create_connection((address, port)):
            return True

    with (folder / "log").open("w") as log, subprocess.Popen(argv, cwd=folder, stdout=log, stderr=log) as process:
        try:
            wait_until(listens, deadline=90, pause=0.2, waiting_for=f"{argv[0]} to listen")
            yield
        finally:
            process.kill()
