"""The reason of a failed copy, from what rclone 1.60 and 1.73 print."""

import pytest

from haop.backup.store.failures import Cause, classify, last_reason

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
def test_the_last_reason_is_found(printed, reason):
    assert last_reason(f"{printed}\n") == reason


@pytest.mark.parametrize(
    ("printed", "cause"),
    [
        ("wal/a.gz: Couldn't delete: AccessDenied: Access Denied\n\tstatus code: 403, request id: 1", Cause.WRONG_KEY),
        ("operation error S3: DeleteObject, https response error StatusCode: 405, RequestID: 1", Cause.DENIED),
        ("Couldn't delete: ObjectLockedByBucketPolicy: The object is locked.", Cause.DENIED),
        ("Couldn't delete: permission denied", Cause.DENIED),
        ("AccessDenied: Cannot download file, download bandwidth or transaction (Class B) cap exceeded.", Cause.CAP),
        ("writer: Failed to open: file is too short to be encrypted", Cause.DAMAGED),
        ("ssh: handshake failed: ssh: unable to authenticate, attempted methods [none]", Cause.WRONG_LOGIN),
        ("NotImplemented: ListObjectVersions not implemented", Cause.UNSUPPORTED),
        ('Delete "https://locked-backups.s3.amazonaws.com/shop/a": i/o timeout', Cause.OTHER),
        ('Delete "http://192.0.2.1/forbidden/shop/0denied1": i/o timeout', Cause.OTHER),
        ("dial tcp: lookup locked-store: no such host", Cause.OTHER),
        ("S3 bucket locked path denied: Failed to update: unexpected EOF", Cause.OTHER),
    ],
)  # fmt: skip
def test_no_name_decides_the_cause(printed, cause):
    assert classify(f"{STAMP} ERROR : {printed}\n") is cause
