"""The running offsite service checks its line of the store before it uploads."""

import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "templates" / "backup" / "offsite_line.sh"
STUBS = """
state=. repository=. line=original token=ours next=pending
read_token() { found=$stored lacks_entries='' lacks_last_entry=''; }
"""


@pytest.mark.quick
@pytest.mark.parametrize(
    ("stored", "error"),
    [
        ("ours", ""),
        ("", "ERROR : files of the store were deleted\n"),
        ("theirs", "ERROR : another cluster writes to the lineage original of the store\n"),
    ],
    ids=["own", "emptied", "taken"],
)
def test_copy_starts_over_if_the_store_was_emptied_or_taken(tmp_path, stored, error):
    argv = ("sh", "-euc", f"stored={stored}\n{SCRIPT.read_text()}{STUBS}verify_line")
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stderr, bool(done.returncode), (tmp_path / "lost").exists()) == (error, bool(error), bool(error))
