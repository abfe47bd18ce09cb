"""A power cut leaves NUL bytes in the log file of a container, at which Docker stops reading."""

import os
from datetime import UTC, datetime
from pathlib import Path

import pytest

from haop.clients.docker.containers import Containers
from haop.core.runtimes.compose import logs
from tests.core.compose.stacks import docker

_SCRIPT = 'for n in 1 2 3 4 5; do echo >>/n; date -u "+%F %T.%3N UTC [1] LOG:  $(wc -l </n)"; sleep 0.01; done'


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can damage Docker's files")
def test_all_entries_before_between_and_after_two_cuts_are_shown():
    name = f"cut-{os.getpid()}"
    labels = [f"--label=com.docker.compose.{each}" for each in (f"project={name}", "service=db1", "oneoff=False")]
    rotation = ("--log-driver=json-file", "--log-opt=max-size=1k", "--log-opt=max-file=9")
    docker("run", "--name", name, *labels, *rotation, "--entrypoint=sh", "postgres:15", "-c", _SCRIPT)
    try:
        containers = Containers(name, None)
        for rest in (bytes(30), b'{"log":"20' + bytes(30)):
            with Path(containers.inspect("db1")["LogPath"]).open("ab") as file:
                file.write(rest)
            last_start = datetime.now(UTC)
            docker("start", "--attach", name)

        def shown(since):
            return [int(each.message) for each in logs.merged({"db1": containers}, follow=False, since=since)]

        assert shown(None) == [*range(1, 16)]
        assert shown(last_start) == [*range(11, 16)]
        assert [int(each.message) for each in logs.newest_first(containers, "db1")] == [*range(15, 0, -1)]
    finally:
        docker("rm", "--force", "--volumes", name)
