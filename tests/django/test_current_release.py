"""Django's current release, in a container: it may need a newer Python than this machine has."""

import os
import platform
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose
from tests.django.serving import REPOSITORY, served, urls

IMAGE, VERSION, NAME = "python:3.15-slim", "3.15", f"haop-test-django-{os.getpid()}"
PASSED_ON = ("DATABASE_URL", "DJANGO_SETTINGS_MODULE", "PLAIN", "PYTHONPATH", "TRIAL_DATABASES", "TRIAL_SETTINGS")


@pytest.fixture(scope="module")
def packages() -> Iterator[Path]:
    """An application's dependencies, installed for the image's Python."""
    require_compose()
    wheels = (f"manylinux{kind}_{platform.machine()}" for kind in ("2014", "_2_17", "_2_28"))
    with support.folder() as folder:
        argv = (
            "-m",
            "pip",
            "install",
            "--quiet",
            "--target",
            str(folder),
            "--python-version",
            VERSION,
            "--only-binary=:all:",
            *(f"--platform={kind}" for kind in wheels),
            "django>=6",
            "psycopg[binary,pool]",
            "gunicorn",
        )
        subprocess.run((sys.executable, *argv), check=True, capture_output=True, timeout=240)
        yield folder


def python(cluster: Cluster, packages: Path) -> tuple[str, ...]:
    """The command for the image's Python, with this machine's network and files, and the variables of PASSED_ON."""
    places = (REPOSITORY, packages, cluster.project.root)
    return (
        "docker",
        "run",
        "--rm",
        "--name",
        NAME,
        "--network",
        "host",
        "--workdir",
        str(REPOSITORY),
        *(f"--volume={place}:{place}:ro" for place in places),
        *(f"--env={name}" for name in PASSED_ON),
        "--env=PYTHONDONTWRITEBYTECODE=1",
        IMAGE,
        "python",
    )


def test_current_django_release_is_supported(shop: Cluster, packages: Path) -> None:
    """The application's tests pass with the kit, and its pages keep working during a failover."""
    primary, path = support.primary_of(shop), f"{REPOSITORY}:{packages}"
    support.sql(shop, primary, "ALTER ROLE shop CREATEDB; GRANT CONNECT ON DATABASE postgres TO shop")
    suite = ("-m", "django", "test", "tests.django.trial.suite", "--noinput")
    environment = {
        **os.environ,
        **urls(shop),
        "DJANGO_SETTINGS_MODULE": "tests.django.trial.settings",
        "PYTHONPATH": path,
    }
    done = subprocess.run(
        (*python(shop, packages), *suite), env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    with served(shop, python=python(shop, packages), environment={"PYTHONPATH": path}) as site:
        assert site.browser().post("/add").status == 200
        shop.runtime.kill(primary)
        assert site.browser().get("/").status == 200
        wait_until(lambda: site.browser().post("/add").status == 200, deadline=60, waiting_for="a write to be saved")
