"""Differences between Docker installations: the build of Compose, API responses, SELinux."""

import os
import shutil

import pytest
from docker import APIClient

from tests import support
from tests.compose import stacks

LABEL = "security.selinux"
HOME, SHARED = b"unconfined_u:object_r:user_home_t:s0\0", b"system_u:object_r:container_file_t:s0\0"


@pytest.fixture
def shop(folder):
    return support.make_project(folder / "shop", runtime="compose")


def test_compose_without_a_version_number_is_accepted(folder, monkeypatch):
    """The conda-forge build reports its version as "dev"."""
    script = f'case "$*" in "compose version --short") echo dev ;; *) exec {shutil.which("docker")} "$@" ;; esac'
    (program := folder / "docker").write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
    assert "postgres:18" in support.compose_images()


def test_a_container_whose_ports_are_null_holds_no_port(shop, monkeypatch):
    listing = APIClient.containers

    def with_such_a_container(client, **options):
        return listing(client, **options) if options else [{"Names": ["/other"], "Ports": None}]

    monkeypatch.setattr(APIClient, "containers", with_such_a_container)
    assert shop.runtime.check(shop.settings()) is None


def test_only_mounted_files_get_the_selinux_container_label(shop):
    root = shop.project.root
    stacks.render_files(shop)
    (root / "initdb.d").mkdir()
    (root / "stack" / "link").symlink_to(root / ".env")
    paths = [path for path in (root, *root.rglob("*")) if not path.is_symlink()]
    try:
        for path in paths:
            os.setxattr(path, LABEL, HOME)
    except OSError as error:
        pytest.skip(f"cannot label files here: {error}")
    stacks.render_files(shop)
    mounted = [path for path in paths if {root / "stack", root / ".haop/secrets"} & {path, *path.parents}]
    assert root / ".haop/secrets/db1/passfile" in mounted
    assert [path for path in paths if os.getxattr(path, LABEL) == SHARED] == mounted
