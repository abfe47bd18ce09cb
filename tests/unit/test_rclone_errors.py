"""The reason of a failed copy, from what rclone 1.60 and 1.73 print."""

import subprocess

import pytest

from haop.system.files import shipped

STAMP = "2026/01/31 12:00:00"


@pytest.mark.parametrize(
    ("printed", "reason"),
    [
        (f"{STAMP} ERROR : : error listing\n{STAMP} Failed to lsf with 2 errors: AccessDenied", "AccessDenied"),
        (f"{STAMP} NOTICE: Failed to copyto: operation error S3: InternalError", "operation error S3: InternalError"),
        (f'{STAMP} Failed to create file system for "store:/a": NewFs: refused', "NewFs: refused"),
        (f'{STAMP} CRITICAL: Failed to create file system for "store:/a": NewFs: timeout', "NewFs: timeout"),
        (f'{STAMP} Failed to lsf: send request failed\ncaused by: Get "https://h/b": no such host', "no such host"),
        (f"{STAMP} NOTICE: x: Skipping undecryptable file name: bad", "unknown reason"),
    ],
)  # fmt: skip
def test_the_last_reason_is_found(folder, printed, reason):
    (folder / "errors").write_text(f"{printed}\n")
    script = shipped("templates") / "backup/offsite_store.sh"
    done = subprocess.run(
        ("sh", "-c", '. "$0"; rclone_error errors', script), cwd=folder, capture_output=True, text=True, check=True
    )
    assert done.stdout == f"{reason}\n"
