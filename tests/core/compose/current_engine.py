"""The Docker engine that `.ci/current-engine` unpacks, and a stack for it."""

import os
import shutil
from pathlib import Path

import pytest

UNPACKED = Path("/var/tmp/haop-current-engine")  # noqa: S108 - as in .ci/current-engine
PATH = f"{UNPACKED}/usr/bin:{UNPACKED}/usr/sbin:{os.environ['PATH']}"
REGISTRY = "127.0.0.1:5000"  # on the test host
DOCKERD = (
    "env",
    f"PATH={PATH}",
    "dockerd",
    "--feature=containerd-snapshotter=true",
    f"--registry-mirror=http://{REGISTRY}",
)
IMAGE = "postgres:18"


def require_engine():
    if not UNPACKED.is_dir():
        pytest.skip(f"no current Docker engine in {UNPACKED} (.ci/current-engine unpacks one)")
    if os.getuid() != 0 or not all(map(shutil.which, ("sshd", "ip", "unshare"))):
        pytest.skip("a host of namespaces needs root, sshd, ip and unshare")


STACK = """name: {name}
services:
  db:
    image: {image}
    environment: {{POSTGRES_USER: shop, POSTGRES_PASSWORD: secret}}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {{test: [CMD, pg_isready, -h, 127.0.0.1], interval: 3s, retries: 40}}
volumes: {{data: {{}}}}
"""
