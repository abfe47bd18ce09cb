"""The shortcuts that spare a command compilation and compression give the same results."""

import io
import sys
import zipfile
from pathlib import Path
from unittest.mock import Mock

import pytest
from jinja2 import DictLoader, Environment

from haop.core.project.template_cache import TemplateCache
from haop.system import package
from haop.system.programs import run


def test_modules_for_the_status_of_an_adopted_cluster_need_no_templates_or_keys() -> None:
    script = "import sys, haop.steps.adoption.findings, haop.backup.commands; print(*sys.modules)"
    assert not {"jinja2", "cryptography"} & {*run((sys.executable, "-P", "-c", script)).stdout.split()}


def test_status_looks_for_edits_without_the_code_of_adoptions() -> None:
    script = "import sys, haop.steps.drift.findings; print(*sys.modules)"
    assert "haop.steps.adoption.facts" not in run((sys.executable, "-P", "-c", script)).stdout.split()


def test_job_of_the_snapshots_loads_no_client_and_no_configuration() -> None:
    """Each job compiles its modules anew."""
    script = "import sys, haop.backup.files.worker.dispatch; print(*sys.modules)"
    modules = run((sys.executable, "-P", "-c", script)).stdout.split()
    assert not {"docker", "urllib3", "http.server", "haop.model.config.spec"} & {*modules}


def test_survey_of_the_mounts_loads_no_other_job_and_no_client_of_postgresql() -> None:
    script = "import sys, haop.backup.files.worker.__main__, haop.backup.files.survey; print(*sys.modules)"
    modules = run((sys.executable, "-P", "-c", script)).stdout.split()
    assert not {"psycopg", "haop.backup.files.worker.restic"} & {*modules}


def rendered(folder: Path, text: str) -> tuple[str, int]:
    """The result, and the number of compilations."""
    environment = Environment(loader=DictLoader({"a": text}), bytecode_cache=TemplateCache(folder), autoescape=True)
    vars(environment)["compile"] = compiling = Mock(wraps=environment.compile)
    return environment.get_template("a").render(name="db"), compiling.call_count


def test_template_is_compiled_again_only_after_a_change_or_damage(tmp_path: Path) -> None:
    assert rendered(tmp_path, "{{ name }}1") == ("db1", 1)
    assert rendered(tmp_path, "{{ name }}1") == ("db1", 0)
    assert rendered(tmp_path, "{{ name }}2") == ("db2", 1)
    (file,) = tmp_path.iterdir()
    file.write_bytes(file.read_bytes()[:30])
    assert rendered(tmp_path, "{{ name }}2") == ("db2", 1)
    assert rendered(tmp_path / "missing", "{{ name }}2") == ("db2", 1)


def test_archive_is_made_again_only_after_a_change_or_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / package.ARCHIVE
    content = package.archive_for(path)
    assert "haop/errors.py" in zipfile.ZipFile(io.BytesIO(content)).namelist()
    monkeypatch.setattr(package, "archive", lambda: b"new")
    path.write_bytes(b"x" + content[1:])
    assert package.archive_for(path) == b"new"
    path.write_bytes(content)
    assert package.archive_for(path) == content
    monkeypatch.setattr(package, "digest", lambda: "of other code")
    assert package.archive_for(path) == b"new"
