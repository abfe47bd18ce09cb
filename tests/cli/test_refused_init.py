"""A refused `haop init` leaves nothing."""

import os

import pytest

from haop.core.operations import init, render
from haop.errors import Refused

pytestmark = pytest.mark.quick


@pytest.mark.skipif(os.geteuid() != 0, reason="only root refuses such a folder")
def test_init_below_a_folder_that_others_can_write(haop, folder):
    (shared := folder / "shared").mkdir()
    shared.chmod(0o777)
    done = haop("init", "shared/new/shop", "--runtime", "compose", "--backup", "backups/shop")
    assert (done.code, f"chmod go-w {shared}" in done.err, [*folder.rglob("*")]) == (2, True, [shared]), done


@pytest.mark.parametrize("place", [".", "new/shop"])
def test_late_refusal_removes_only_the_new_files(folder, monkeypatch, place):
    def refuse(_cluster):
        raise Refused("too late")

    monkeypatch.setattr(render, "refresh", refuse)
    (own := folder / ".gitignore").touch()
    with pytest.raises(Refused, match="too late"):
        init.initialise(folder / place, init.InitOptions(name="shop", runtime="compose", postgres=17))
    assert [*folder.rglob("*")] == [own]
