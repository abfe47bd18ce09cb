"""The scripts of earlier commits."""

import io
import tarfile
from functools import cache

import jinja2
import pytest

from tests import checkout
from tests.conftest import REQUIRED

LAST_SHELL = "efc73824"  # It has the shell of 0.6.0, with better messages for Backblaze.


@cache
def templates(commit: str) -> dict[str, str]:
    """The texts of a commit's templates, by their paths below `templates/`."""
    if not (archive := checkout.git("archive", f"{commit}:templates")):
        (pytest.fail if REQUIRED else pytest.skip)(f"needs git and a clone with its history: no commit {commit}")
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        return {member.name: files.extractfile(member).read().decode() for member in files if member.isfile()}


def offsite_script(commit: str) -> str:
    """`offsite.sh` of a commit, as a local process runs it."""
    texts = templates(commit)
    (name,) = (name for name in texts if name.endswith("offsite.sh.j2"))
    environment = jinja2.Environment(loader=jinja2.DictLoader(texts), keep_trailing_newline=True)  # noqa: S701 - shell
    return environment.get_template(name).render(cluster="shop", container=False)


def replaced(text: str, old: str, new: str) -> str:
    assert text.count(old) == 1, old
    return text.replace(old, new)
