"""An owner's routines on two copies of a stack, one plain and one adopted: the application sees the same."""

import os

import pytest

from tests.compose.test_current_engine import require_engine
from tests.conftest import require_hosts
from tests.journeys.twins.comparison import compare
from tests.journeys.twins.histories import named

SHORT = (
    "1:data=bind,role=clerk,libc=musl,engine=current,stop_with_stack=yes,primary=db2,"
    "reload-dump,cold-copy,new-password,new-file,rename,cold-copy,down+system-prune-all+up,power-cut-without-home"
)

pytestmark = pytest.mark.timeout(1500)


@pytest.fixture(autouse=True)
def _requirements():
    require_hosts()
    require_engine()


def test_owners_routines_give_the_same_data_as_a_plain_container():
    """The first cold copy has the files of a standby, and the second those of the primary."""
    compare(*named(SHORT))


@pytest.mark.soak
@pytest.mark.parametrize("history", named(os.environ.get("HAOP_TWINS", "1-8")), ids=lambda history: history.seed)
def test_random_history_gives_the_same_data_as_a_plain_container(history):
    compare(history)
