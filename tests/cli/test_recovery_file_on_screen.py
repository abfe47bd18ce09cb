"""The recovery file as a terminal shows it, from where the owner copies it."""

import shlex
import sys

import pytest

from tests import terminal

pytestmark = pytest.mark.quick

SCRIPT = """import pathlib
from haop.cli import screen
from haop.cli.commands.offsite_option import hand_over
screen.wrap_standard_error()
hand_over(pathlib.Path("recovery.env"))"""


def test_no_line_of_the_file_is_wrapped(tmp_path):
    content = f"# {'a long comment ' * 8}ends here\nOFFSITE_HOST_KEY='ssh-ed25519 {'A' * 68}'\n"
    (tmp_path / "recovery.env").write_text(content)
    shown = terminal.run(shlex.join((sys.executable, "-c", SCRIPT)), tmp_path, answers={"stored it": "y"})
    assert content in shown
