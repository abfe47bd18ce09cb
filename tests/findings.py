"""Assertions on the exit code of a command that reports the cluster's status, and on the findings behind it."""

import re
from pathlib import Path

from haop.core.operations import status
from haop.model.finding import Severity


def problems(cluster):
    """The warnings and errors of the cluster."""
    return [finding for finding in status.observe(cluster).findings if finding.severity is not Severity.INFO]


def assert_outcome(done, cluster, codes):
    """Assert that the command reported exactly these findings: exit code 3, or 0 if there are none.

    The output has no codes, so the cluster is assessed again; the text must have as many warnings and errors.
    """
    found = problems(cluster)
    assert done.code == (3 if codes else 0), done.out + done.err
    assert {finding.code for finding in found} == codes, found
    assert len(re.findall(r"^(?:warning|error): ", done.out, re.MULTILINE)) == len(found), done.out + done.err


def backup_disk(cluster, data=None):
    """`{"backup-disk"}` if the test's repository shares a file system with the data, else an empty set.

    `data` is a folder on that file system, if it is not where the runtime keeps data by default.
    """
    project = cluster.project
    data = data or ("/var/lib/docker" if project.spec.deployment.in_containers else project.dot_haop)
    repository = project.spec.sidecars["backup"].repository
    return {"backup-disk"} if Path(repository).stat().st_dev == Path(data).stat().st_dev else set()


def assert_succeeded(command, done):
    """Assert that a command on a local cluster succeeded. `doctor` reports one error, because tests disable fsync."""
    output = done.stdout if isinstance(done.stdout, str) else done.stdout.decode("latin-1")
    is_doctor = command.startswith("doctor")
    assert done.returncode == (3 if is_doctor else 0), (command, output, done.stderr)
    if is_doctor:
        assert {*re.findall(r"^error +([a-z-]+) ", output, re.MULTILINE)} == {"not-durable"}, output
