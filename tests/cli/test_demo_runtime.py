"""`haop demo` chooses a runtime that can work on this machine."""

from types import SimpleNamespace

import pytest

from haop.core.operations import init
from haop.errors import Refused


@pytest.mark.quick
@pytest.mark.parametrize(
    ("majors", "available", "options", "chosen"),
    [
        ([18], "compose", (), "local"),
        ([], "compose", (), "compose"),
        ([12], "compose", (), "compose"),
        ([], "local", (), "local"),  # its refusal says how to install PostgreSQL
        ([], "compose", ("--runtime", "local"), "local"),
    ],
)
def test_demo_uses_containers_if_only_they_can_work(haop, monkeypatch, majors, available, options, chosen):  # noqa: PLR0917
    def initialise(_root, wanted):
        raise Refused(f"runtime {wanted.runtime}")

    monkeypatch.setattr(init, "installations", lambda _: [SimpleNamespace(major=major) for major in majors])
    monkeypatch.setattr(init, "choose_runtime", lambda: init.RuntimeChoice(available, ""))
    monkeypatch.setattr(init, "initialise", initialise)
    assert haop("demo", *options).err == f"error: runtime {chosen}\n"
