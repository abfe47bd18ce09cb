"""Progress output: no truncated numbers on any terminal, and periodic lines without a terminal."""

import io
import time

import pytest
from rich.console import Console

from haop.cli.output.console import Steps
from haop.system.waiting import wait_until

pytestmark = pytest.mark.quick

TITLE = "rebuild db2: stop it, clone the primary, start streaming"


def test_narrow_terminal_truncates_no_number() -> None:
    out = io.StringIO()
    console = Console(file=out, force_terminal=True, force_interactive=True, width=40, color_system=None)
    with Steps(console).step(TITLE) as report:
        report("363 MB of about 1714 MB")
        wait_until(lambda: "about" in out.getvalue(), deadline=30, waiting_for="the detail to be shown")
    assert "363 MB of about 1714 MB" in " ".join(out.getvalue().split())


def test_progress_is_printed_periodically_without_a_terminal() -> None:
    out = io.StringIO()
    console = Console(file=out, force_terminal=False, width=40)
    with Steps(console, every=0.05).step(TITLE) as report:
        wait_until(lambda: out.getvalue().count("\n") > 1, deadline=30, waiting_for="two lines")
        report("363 MB of about 1714 MB")
        wait_until(lambda: "1714" in out.getvalue(), deadline=30, waiting_for="how far it is")
    lines = out.getvalue().splitlines()
    assert all(line.startswith(f"... {TITLE}  ") for line in lines[:-1]), lines
    assert lines[-2].endswith("  363 MB of about 1714 MB")
    assert lines[-1].startswith(f"ok {TITLE}  ")


def test_ctrl_c_labels_its_step_interrupted() -> None:
    out = io.StringIO()
    with pytest.raises(KeyboardInterrupt), Steps(Console(file=out, width=40)).step("clone"):
        raise KeyboardInterrupt
    assert out.getvalue().startswith("interrupted clone  ")


def test_failed_step_stops_its_progress_lines() -> None:
    out = io.StringIO()
    with pytest.raises(ZeroDivisionError), Steps(Console(file=out, width=40), every=0.01).step("divide"):
        _ = 1 // 0
    output = out.getvalue()
    assert output.splitlines()[-1].startswith("failed divide  ")
    time.sleep(0.05)
    assert out.getvalue() == output
