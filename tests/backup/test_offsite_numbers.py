"""The numbers in the names of objects, with the awk of rclone's image: BusyBox reads 000010 as octal."""

import pytest

from haop.core.project import rendering
from tests.conftest import require_compose
from tests.core.compose.stacks import docker

STEPS = """
state=$(mktemp -d)
list_batch() { echo "1/$number-2-token-production"; }
list_newest_batch() { echo 3/000001-4-later-production; }
for number in 000010 000360; do last_entry line 1; done
echo 'tried~000010 5' >"$state/stored.top"
unused_name top tried
next_configuration_number 000010-abc.json
next_configuration_number ''
"""


@pytest.mark.ci
def test_numbers_with_leading_zeros_are_decimal():
    require_compose()
    functions = rendering.offsite_script(in_container=True).partition("# --- The commands.")[0]
    options = ("--rm", "--network=none", "--entrypoint=sh", "--env=HAOP_REPOSITORY=/none")
    printed = docker("run", *options, "rclone/rclone:1", "-c", functions + STEPS)
    assert printed.splitlines() == ["1 10 2 token", "3 1 4 later", "tried~000011", "000011", "000001"]
