"""Runs Python in a Django project of the tests."""

import os
import subprocess
import sys

from haop.core.cluster import Cluster
from tests.django.serving import REPOSITORY, urls


def python(cluster: Cluster, *argv: str, **environment: str) -> subprocess.CompletedProcess[str]:
    variables = {
        **os.environ,
        **urls(cluster),
        "DJANGO_SETTINGS_MODULE": "tests.django.contract.settings",
        **environment,
    }
    return subprocess.run(
        (sys.executable, *argv), cwd=REPOSITORY, env=variables, capture_output=True, text=True, timeout=120, check=False
    )
