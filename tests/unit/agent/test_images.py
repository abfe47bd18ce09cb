"""The Patroni image gets the modules of haop/agent/ that it needs, and no other part of haop."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from haop import agent
from haop.cluster import Cluster
from haop.project import load
from tests import support


@pytest.fixture(scope="module")
def stack():
    with support.folder() as folder:
        root = support.make_project(folder / "shop", runtime="hosts").project.root
        with (root / "haop.toml").open("a") as config:
            config.write("\n[monitoring]\n")
        return Cluster.of(load(root)).stack()


def test_dockerfile_copies_the_rendered_modules_and_they_import_only_each_other(stack):
    dockerfile = stack["patroni/Dockerfile"]
    copied = re.findall(r" agent/(\w+)\.py", dockerfile)
    rendered = {Path(name).stem: text for name, text in stack.items() if name.startswith("patroni/agent/")}
    assert sorted(copied) == sorted(rendered)
    for text in rendered.values():
        for module, names in re.findall(r"(?m)^ *(?:from|import) (haop\S*)(?: import ([\w, ]*\w))?", text):
            imported = [f"{module}.{name}" for name in names.split(", ")] if module == "haop.agent" else [module]
            assert {*imported} <= {f"haop.agent.{name}" for name in copied}


def test_probe_runs_as_text_with_the_standard_library_alone():
    """`haop doctor` passes the text to `python -c` in a container."""
    text = Path(agent.__file__).with_name("probe.py").read_text()
    done = subprocess.run((sys.executable, "-I", "-S", "-c", text, "not JSON"), capture_output=True, check=False)
    assert b"JSONDecodeError" in done.stderr, "main() has read its argument"
