"""The list of the offsite store, while the service deletes what it has pruned."""

import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "templates" / "backup" / "offsite_fetch.sh"
STUBS = """
set -eu
state=$PWD/state metadata=points unfinished='[.]part' HAOP_STORE=bucket/shop
list_lines() { echo original; }
use_line() { here=closed:; }
list_newest_batch() { :; }
has_met_damage() { false; }
refuse() { echo "$1" >&2; exit 78; }
sanitised_line() { cat; }
print_catalogue() { ls "$1/backups"; }
list_objects() { for file in $(cd store && echo backups/*); do echo "$file 0 2026-01-01 00:00:00"; done; }
rclone() { cp -r store/. "$3"; rm "$3/backups/old.info" 2>/dev/null || true; $prune; }
"""


@pytest.mark.parametrize(
    ("prune", "code", "printed"),
    [("rm -f store/backups/old.info", 0, "new.info"), ("true", 78, "lists backups/old.info, and does not give it")],
    ids=["pruned meanwhile", "still listed"],
)
def test_an_object_that_cannot_be_fetched_is_an_error_only_if_it_is_still_listed(tmp_path, prune, code, printed):
    (tmp_path / "state").mkdir()
    (backups := tmp_path / "store" / "backups").mkdir(parents=True)
    for name in ("old.info", "new.info"):
        (backups / name).touch()
    argv = ("sh", "-c", f"prune='{prune}'\n{STUBS}{SCRIPT.read_text()}\nlist")
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, "old.info" in done.stdout) == (code, False), done.stderr
    assert printed in done.stdout + done.stderr
