"""Containers get haop's whole package, and their images have the libraries that their programs import."""

import io
import json
import re
import subprocess
import sys
import sysconfig
import zipfile
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from haop import agent
from haop.system import package

ROOT = Path(__file__).parents[3]
LAUNCHED = re.findall(r"launcher (\w+) >", (ROOT / "compose/patroni/Dockerfile").read_text())
PROGRAMS = {
    "patroni": f"from haop.agent import patroni, {', '.join(LAUNCHED)}",
    "monitoring": "from haop.monitoring import container, hosts; from haop.core.cluster.feature import features; "
    "from haop.model.config.deployment import HOSTS; features(HOSTS)",
}


@pytest.mark.parametrize("image", PROGRAMS)
def test_programs_load_from_the_archive_with_the_libraries_of_their_image(image, tmp_path):
    zipfile.ZipFile(io.BytesIO(package.archive())).extractall(tmp_path)
    pinned = set(re.findall(r"(?m)^([\w-]+)==", (ROOT / "compose" / image / "requirements.txt").read_text()))
    pinned.add("typing-extensions")  # libraries need it only on a Python older than the images'
    installed = packages_distributions()
    absent = [
        name for name in installed.keys() - {"haop"} if pinned.isdisjoint(map(canonicalize_name, installed[name]))
    ]
    assert "typer" in absent
    script = f"import sys; sys.modules.update(dict.fromkeys({json.dumps(absent)})); {PROGRAMS[image]}"
    path = {"PYTHONPATH": f"{tmp_path}:{sysconfig.get_path('purelib')}"}
    subprocess.run((sys.executable, "-PS", "-c", script), env=path, check=True)


def test_archive_has_every_module_query_and_template():
    names = set(zipfile.ZipFile(io.BytesIO(package.archive())).namelist())
    wanted = {str(path.relative_to(ROOT)) for path in (ROOT / "haop").rglob("*.*") if path.suffix in {".py", ".sql"}}
    assert wanted | {"haop/templates/node/node.sh.j2", "haop/django/templates/haop/unavailable.html"} <= names


def test_probe_runs_as_text_with_the_standard_library_alone():
    """`haop doctor` passes the text to `python -c` in a container."""
    text = Path(agent.__file__).with_name("probe.py").read_text()
    done = subprocess.run((sys.executable, "-I", "-S", "-c", text, "not JSON"), capture_output=True, check=False)
    assert b"JSONDecodeError" in done.stderr, "main() has read its argument"
