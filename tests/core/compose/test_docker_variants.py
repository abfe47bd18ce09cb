"""Differences between Docker installations: the build of Compose, and API responses."""

import os
import shutil

import pytest
from docker import APIClient

from tests import support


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
