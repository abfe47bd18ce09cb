"""The layout of `templates/`."""

import re

from haop.system.files import shipped, template_sources

TEMPLATES = shipped("templates")


def test_template_names_are_unique() -> None:
    """A template is found by its name in any folder."""
    names = [path.name for path in TEMPLATES.rglob("*.j2")]
    assert len(names) == len(set(names))


def test_plain_shell_files_have_no_jinja() -> None:
    assert not [path for path in TEMPLATES.rglob("*.sh") if re.search(r"\{[{%#]", path.read_text())]


def test_sources_of_a_script_include_its_plain_files() -> None:
    """Their hash marks a running pooler as outdated."""
    common = {TEMPLATES / "common" / name for name in ("lib.sh", "log.sh", "role.sh")}
    assert {*TEMPLATES.glob("pooler/*.sh*"), *common} == {*template_sources("pooler/pooler.sh.j2")}
