"""Builds with a Compose that refuses the installed buildx, as 2.40.2 and later do with that of Debian 13."""

import os

import pytest

from haop.application import compose_project
from haop.application.compose_project import ComposeProject
from haop.clients.docker.compose import Compose
from haop.errors import CommandFailed
from haop.model.service import Service

DOCKER = """#!/bin/sh
if [ "$DOCKER_BUILDKIT" != 0 ]; then echo '{refusal}' >&2; exit 1; fi
if [ -e {folder}/needs-buildkit ]; then echo 'the --mount option requires BuildKit' >&2; exit 1; fi
touch {folder}/built
"""


def build_own(folder):
    service = Service(name="guard", image="guard:1", build=".", port=0, listens_on=0)
    Compose(folder / "compose.yaml", folder / ".env").build([service], lambda _: False, lambda _: None)


def build_application(folder):
    compose_project.build(ComposeProject(name="shop", folder=str(folder), files=()), "web")


@pytest.fixture
def install(tmp_path, monkeypatch):
    def with_refusal(refusal):
        (tmp_path / "docker").write_text(DOCKER.format(refusal=refusal, folder=tmp_path))
        (tmp_path / "docker").chmod(0o755)

    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.delenv("DOCKER_BUILDKIT", raising=False)
    return with_refusal


@pytest.mark.parametrize("build", [build_own, build_application])
@pytest.mark.parametrize("version", ["0.17", "0.17.0"], ids=["Compose 2.40.3", "Compose 5.5.1"])
def test_classic_builder_takes_over_and_its_failure_names_buildx(install, tmp_path, build, version):
    install(f"compose build requires buildx {version} or later")
    build(tmp_path)
    assert (tmp_path / "built").exists()

    (tmp_path / "needs-buildkit").touch()
    with pytest.raises(CommandFailed, match="requires BuildKit") as raised:
        build(tmp_path)
    assert f"install buildx {version} or later" in raised.value.hint


def test_other_failure_is_not_repeated(install, tmp_path):
    install("no space left on device")
    with pytest.raises(CommandFailed, match="no space"):
        build_own(tmp_path)
    assert not (tmp_path / "built").exists()
