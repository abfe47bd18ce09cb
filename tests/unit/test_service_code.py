"""A service's script and haop's code are replaced together: the script of 0.6.0's link cannot start today's code."""

from haop.core.project import Project, applied
from haop.core.runtimes.compose import bundle
from haop.core.state.records.configuration import STAGED_CONFIGURATION
from haop.system import package
from tests.observed import haop_toml


def test_code_of_another_haop_stays_until_this_one_has_staged_the_configuration(tmp_path, monkeypatch):
    monkeypatch.setattr(package, "archive", lambda: b"today's code")
    project, archive = Project(tmp_path, haop_toml()), tmp_path / package.ARCHIVE
    archive.write_bytes(b"earlier code")
    STAGED_CONFIGURATION.write(project, {applied.PACKAGE: "an earlier digest"})
    assert bundle._code(project, archive) == b"earlier code"
    assert bundle._code(project, tmp_path / "of a new service") == b"today's code"

    STAGED_CONFIGURATION.write(project, {applied.PACKAGE: package.digest()})
    assert bundle._code(project, archive) == b"today's code"
