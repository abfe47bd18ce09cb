"""The finding about lost commits names the saved WAL that has them."""

import json
from types import SimpleNamespace

import pytest

from haop.core.project import losses
from haop.core.state.records.failover import OPEN_LOSSES, Loss


@pytest.mark.parametrize(
    ("end", "saved", "is_named"),
    [
        (None, ("db1", 1, "0/3000000", "0/3000400"), True),
        (0x3000200, ("db1", 1, "0/3000100", "0/3000400"), True),
        (None, ("db1", 2, "0/2000000", "0/3000400"), True),  # db1 was on a later timeline than the promoted node
        (None, ("db1", 1, "0/2000000", "0/3000000"), False),
        (0x3000200, ("db1", 1, "0/3000200", "0/3000400"), False),
        (None, ("db1", 3, "0/5000000", "0/5000400"), False),  # of a later failover
        (None, ("db2", 2, "0/3000000", "0/3000400"), False),
    ],
)
def test_finding_names_wal_that_was_saved_after_the_loss_was_recorded(tmp_path, end, saved, is_named):
    project = SimpleNamespace(records=tmp_path, dot_haop=tmp_path, spec=SimpleNamespace(hosts=None))
    OPEN_LOSSES.write(project, [Loss(node="db1", timeline=1, begin=0x3000000, end=end, why="forced")])
    (folder := tmp_path / "salvage/kept").mkdir(parents=True)
    meta = dict(zip(("node", "timeline", "from_lsn", "to_lsn"), saved, strict=True))
    (folder / "meta.json").write_text(json.dumps(meta))
    (finding,) = losses.findings(project)
    assert finding.message.endswith("be in .haop/salvage/kept" if is_named else "haop knows of no copy of that WAL")
