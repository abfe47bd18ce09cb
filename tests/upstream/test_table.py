"""The table, the exit code and the cleanup of `make upstream`, with trials that run nothing."""

import signal

import pytest

from tests.upstream.__main__ import main, run
from tests.upstream.images import IMAGES, NoImageForArchitecture, is_stand_in
from tests.upstream.report import STEPS, Result
from tests.upstream.table import ALL_PASSED, rows

pytestmark = pytest.mark.quick


class FakeTrial:
    """A step that is named in `faults` raises that exception, or sends that signal to this process."""

    def __init__(self, image, *, is_stand_in=False, **faults):
        self.result, self.faults, self.taken = Result(image, f"sha256:{image}", is_stand_in), faults, []

    def logs(self):
        return f"the log of {self.result.image}"

    def __getattr__(self, step):
        def take():
            if isinstance(fault := self.faults.get(step), Exception):
                raise fault
            if fault:
                signal.raise_signal(fault)
            self.taken.append(step)

        return take


def test_table_has_digests_and_marks_stand_ins(capsys):
    assert run([real := FakeTrial("a"), FakeTrial("b", is_stand_in=True)]) == 0
    out = capsys.readouterr().out
    assert rows(out) == {"a": [*ALL_PASSED, "sha256:a"], "b (stand-in)": [*ALL_PASSED, "sha256:b"]}
    assert "Images that passed: 2 of 2. A stand-in says nothing" in out
    assert real.taken == [*STEPS, "cleanup"]


@pytest.mark.parametrize(
    ("faults", "cells"),
    [
        ({"restore": AssertionError("the reason")}, ["passed"] * 3 + ["FAILED", "-", "-", "-", "passed"]),
        ({"cleanup": OSError("the reason")}, ["passed"] * 7 + ["FAILED"]),
        ({"pull": NoImageForArchitecture("the reason")}, ["no image for this architecture", *"------", "passed"]),
    ],
)
def test_image_that_does_not_pass_fails_the_run_and_stops_no_other(capsys, faults, cells):
    assert run([FakeTrial("a", **faults), FakeTrial("b")]) == 1
    out, err = capsys.readouterr()
    assert rows(out) == {"a": [*cells, "sha256:a"], "b": [*ALL_PASSED, "sha256:b"]}
    assert out.endswith("Images that passed: 1 of 2.\n")
    assert "the reason" in err
    assert ("the log of a" in err) == ("FAILED" in cells)


@pytest.mark.parametrize(
    ("faults", "cells"),
    [
        ({"adopt": signal.SIGINT}, ["passed"] * 4 + ["interrupted", "-", "-", "passed"]),
        ({"adopt": signal.SIGTERM, "cleanup": signal.SIGINT}, ["passed"] * 4 + ["interrupted", "-", "-", "passed"]),
        ({"cleanup": signal.SIGINT}, ALL_PASSED),
    ],
)
def test_interruption_completes_the_cleanup_and_prints_the_table(capsys, faults, cells):
    assert run([first := FakeTrial("a", **faults), FakeTrial("b")]) == 130
    assert rows(capsys.readouterr().out) == {"a": [*cells, "sha256:a"], "b": [*"--------", "sha256:b"]}
    assert first.taken[-1] == "cleanup"


@pytest.mark.usefixtures("no_docker")
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["17", "mysql"], "unknown image mysql; choose from 15, 16, 17, 18, alpine, pgvector, postgis, timescaledb"),
        (["--registry", "http://127.0.0.1:9"], "without a scheme: 127.0.0.1:9"),
        (["--registry", "127.0.0.1:9"], "Docker does not answer"),
    ],
)
def test_bad_input_is_refused(capsys, arguments, message):
    with pytest.raises(SystemExit, match="2"):
        main(arguments)
    assert message in capsys.readouterr().err


def test_official_images_are_below_library_in_a_mirror():
    assert [IMAGES["17"].repository_in(each) for each in ("", "mirror/hub/")] == [
        "postgres",
        "mirror/hub/library/postgres",
    ]


def test_only_the_label_makes_a_stand_in():
    labels = (None, {"maintainer": "someone"}, {"org.haop.test-double": "true"})
    assert [is_stand_in({"Labels": each}) for each in labels] == [False, False, True]
