"""An owner's routines on a plain, an adopted and a protected copy of a stack: the application sees the same."""

import os

import pytest

from tests.conftest import require_hosts
from tests.core.compose.current_engine import require_engine
from tests.journeys.twins.adopted import AdoptedTwin
from tests.journeys.twins.comparison import compare
from tests.journeys.twins.histories import dealt, named
from tests.journeys.twins.protected import ProtectedTwin

SHORT = (
    "1:data=bind,role=clerk,libc=musl,engine=current,stop_with_stack=yes,primary=db2,releases=no,"
    "reload-dump,cold-copy,new-password,new-file,rename,cold-copy,down+system-prune-all+up,power-cut-without-home"
)
CHOSEN = os.environ.get("HAOP_TWINS", "1-8")

pytestmark = pytest.mark.timeout(1500)


@pytest.fixture(autouse=True)
def _requirements():
    require_hosts()
    require_engine()


def test_owners_routines_give_the_same_data_as_a_plain_container():
    """The first cold copy has the files of a standby, and the second those of the primary."""
    (history,) = named(SHORT)
    compare(history, AdoptedTwin)


@pytest.mark.soak
@pytest.mark.parametrize("history", named(CHOSEN), ids=lambda history: history.seed)
def test_random_history_of_adopted_stack_gives_the_same_data_as_a_plain_container(history):
    compare(history, AdoptedTwin)


@pytest.mark.soak
@pytest.mark.parametrize("history", named(CHOSEN, dealt), ids=lambda history: history.seed)
def test_random_history_of_protected_container_restores_the_data_of_a_plain_one(history):
    compare(history, ProtectedTwin)
