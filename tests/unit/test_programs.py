"""What runs differently than at the last `haop up` is said: a project's folder is code."""

from pathlib import Path

from haop.operations import render
from haop.project import Project, load
from tests import support


def edited(project: Project, before: str, after: str) -> Project:
    config = project.root / "haop.toml"
    text = config.read_text()
    assert before in text
    config.write_text(text.replace(before, after, 1))
    return load(project.root)


def test_each_program_that_differs_is_named_with_what_it_was(folder: Path) -> None:
    project = support.make_project(folder / "shop").project
    assert render.changes(project) == ()
    render.remember_programs(project)
    assert render.changes(project) == ()
    changed = edited(project, "[postgres.parameters]", '[postgres.parameters]\nshared_preload_libraries = "evil"')
    changed = edited(changed, "# bindir = ", 'bindir = "/tmp/bin"  # ')
    told = render.changes(changed)
    assert [line.partition("; ")[0] for line in told] == [
        "local.bindir is /tmp/bin",
        "postgres.parameters.shared_preload_libraries is evil",
    ]
    assert all("it was not set at the last haop up (" in line for line in told)
    render.remember_programs(changed)
    assert render.changes(changed) == ()


def test_a_record_that_cannot_be_read_says_nothing(folder: Path) -> None:
    project = support.make_project(folder / "shop").project
    for text in ("", "[]", '{"programs": 3, "by": "x", "at": "y"}'):
        (project.state / "programs.json").write_text(text)
        assert render.changes(project) == ()


def test_a_dump_among_the_scripts_is_not_read_to_its_end(folder: Path) -> None:
    with (folder / "dump.sql").open("wb") as dump:
        dump.truncate(2**40)  # a hole: no disk is that large
    before = render._checksum(folder)
    with (folder / "dump.sql").open("ab") as dump:
        dump.truncate(2**40 + 1)
    assert render._checksum(folder) != before
