"""A stack loses its machine during a random history: all that was promised is back, or haop has said what is not."""

import os
from contextlib import nullcontext

import pytest

from tests.conftest import SEED, require_hosts
from tests.core.compose.current_engine import require_engine
from tests.journeys.losses import trial
from tests.journeys.losses.histories import drawn, named, shortened
from tests.releases.versions import CURRENT, released

# It loses the machine only at its end: each loss costs a host and a restore.
IN_MATRIX = (
    "305:step=protect,store=s3,postgres=18,data=shared-folder,drill=off,image=stored,"
    "killed-upload,new-folder+snapshot,removed-restic-data,backup"
)
CHOSEN = os.environ.get("HAOP_LOSSES", "6-17")

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def version():
    require_hosts()
    require_engine()  # for its registry
    commit = os.environ.get("HAOP_LOSSES_COMMIT")
    with released(commit) if commit else nullcontext(CURRENT) as found:
        yield found


@pytest.mark.parametrize(
    "history",
    [
        *named(IN_MATRIX),
        pytest.param(shortened(drawn(SEED)), id="seeded"),
        *(pytest.param(history, marks=pytest.mark.soak) for history in named(CHOSEN)),
    ],
    ids=lambda history: history.seed,
)
def test_restore_on_an_empty_host_has_all_that_was_promised(history, version, folder):
    assert trial.violations(history, version, folder) == [], f"HAOP_LOSSES={history}"
