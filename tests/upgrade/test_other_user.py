"""The user postgres has the number 999 in Debian's image, and 70 in Alpine's."""

import os
import subprocess

from tests.conftest import require_compose
from tests.core.compose.application import Stack
from tests.core.compose.stacks import try_docker
from tests.steps.adoption.shop import ROWS, SHOP

DOCKERFILE = """FROM postgres:17
RUN sed -i -E 's/^(postgres:x):[0-9]+:[0-9]+/\\1:70:70/' /etc/passwd
RUN sed -i -E 's/^(postgres:x):[0-9]+/\\1:70/' /etc/group
"""


def test_adopted_volume_is_upgraded_by_dump_to_another_user_and_back(folder, haop):
    require_compose()
    image, stack = f"haop-test-user-70:{os.getpid()}", Stack(folder, 17, *SHOP)
    subprocess.run(("docker", "build", "--quiet", "--tag", image, "-"), input=DOCKERFILE, text=True, check=True)
    user = "CREATE TEMP TABLE t (v text); COPY t FROM PROGRAM 'id -u'; TABLE t"
    try:
        with stack.running():
            assert stack.adopt(haop).code == 0
            for options, number in ((("--by-dump", "--image", image), "70"), (("--back",), "999")):
                done = haop("upgrade", *options, "--yes")
                assert done.code == 0, done.out + done.err
                assert (stack.await_sql(ROWS), stack.sql(user)) == ("1000", number)
    finally:
        try_docker("rmi", image)
