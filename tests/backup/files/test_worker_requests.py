"""How a running container gets its next job."""

import pytest

from haop.backup.files import protocol
from haop.backup.files.jobs import FileRepository
from haop.backup.files.worker import __main__ as worker
from haop.errors import DeadlineExceeded

pytestmark = pytest.mark.quick


def test_worker_takes_each_job_once_and_deletes_no_file(tmp_path, monkeypatch):
    """Docker fails to copy a file into a container if the file is deleted before Docker has set its owner."""
    monkeypatch.setattr(protocol, "WORK", str(tmp_path))
    monkeypatch.setattr(worker, "_IDLE_SECONDS", 0)
    repository, requests = FileRepository(cluster="shop", cluster_id="a", store=None), worker._requests()
    for number, job in enumerate(("first", "second")):
        for name, content in (files := repository.request(job, number, is_shared=True)).items():
            (tmp_path / name).write_bytes(content)
        assert next(requests)["job"] == job
        assert {*files} <= {path.name for path in tmp_path.iterdir()}
    with pytest.raises(DeadlineExceeded):
        next(requests)
