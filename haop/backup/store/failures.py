"""What rclone's log says about a failure, for the database's backups and for the application's files. Pure."""

import re
from enum import Enum, auto

from haop.backup.store.remote import Store
from haop.errors import HaopError


class Cause(Enum):
    DAMAGED = auto()  # An object's name decrypts, but not its content.
    CAP = auto()  # Backblaze denies access once a cap is reached.
    UNSUPPORTED = auto()  # The store lacks the operation, such as the list of versions.
    WRONG_LOGIN = auto()  # The SFTP server refuses the user.
    WRONG_KEY = auto()  # The bucket refuses the key, or the key lacks a right.
    DENIED = auto()  # The store refuses for another reason, such as a lock on the object.
    OTHER = auto()  # The failure proves nothing about the store, as a timeout does.


_SIGNS = {
    Cause.DAMAGED: "not an encrypted file|too short to be encrypted|failed to authenticate decrypted|truncated block h",
    Cause.CAP: "cap exceeded",
    Cause.UNSUPPORTED: "NotImplemented",
    Cause.WRONG_LOGIN: "unable to authenticate",
    Cause.WRONG_KEY: "InvalidAccessKeyId|SignatureDoesNotMatch|AccessDenied|Forbidden",
    Cause.DENIED: "(?i)denied|forbidden|locked|status ?code: 40[1359]",
}
REFUSALS = frozenset({Cause.CAP, Cause.WRONG_KEY, Cause.DENIED})
# A bucket, a host or a path may have any word in its name.
_NAME = re.compile(r"S3 bucket \S+( path \S+)?|lookup \S+|(?<!\S)\S*(/|\w\.\w)\S*")
_NOISE = ("Skipping undecryptable", "directory not found")
_BEFORE_REASON = (
    r'^caused by: ([A-Za-z]+ "[^"]*": )?',
    r'^.*Failed to ([^:"]|"[^"]*")*: ',
    r"^.*(ERROR|CRITICAL)[ :]*",
)


class StoreFailed(HaopError):
    """rclone has failed. The message is the last reason in its log."""

    def __init__(self, log: str, returncode: int) -> None:
        super().__init__(last_reason(log))
        self.cause, self.returncode = classify(log), returncode


def classify(log: str) -> Cause:
    """Return why rclone has failed."""
    words = _NAME.sub("", log)
    return next((cause for cause, sign in _SIGNS.items() if re.search(sign, words)), Cause.OTHER)


def last_reason(log: str) -> str:
    """Return the last error of rclone's log, without what rclone was doing."""
    reason = ""
    for line in log.splitlines():
        if any(noise in line for noise in _NOISE):
            continue
        rest = line
        for prefix in _BEFORE_REASON:
            rest, count = re.subn(prefix, "", rest, count=1)
            if count:
                reason = rest
    explained = "key mismatch: the host has another key than offsite.host_key in haop.toml"
    return reason.replace("key mismatch", explained, 1) or "unknown reason"


def why_unreadable(store: Store, error: StoreFailed) -> str:
    """Return the message for a store that cannot be read, with what to do about it."""
    reason, raise_cap = error.message, "raise it on Backblaze's page Caps & Alerts, or wait for the next day"
    match error.cause:
        case Cause.DAMAGED:
            remedy = "If the bucket keeps versions, name a time before the damage: --store-as-of TIME"
            if store.sftp:
                remedy = "If the server keeps snapshots, bring back one from before the damage"
            return f"objects of the offsite store were overwritten or damaged ({reason}). {remedy}"
        case Cause.CAP:
            return f"the offsite store has reached a cap; {raise_cap}: {reason}"
        # Backblaze's answer to a HEAD request has no text that could name the cap.
        case Cause.WRONG_KEY if ".backblazeb2.com" in store.endpoint and "Forbidden" in reason:
            return f"the offsite store refuses the key, or has reached a cap; if so, {raise_cap}: {reason}"
        case Cause.WRONG_KEY:
            rights = "the key's rights to list and read versions" if store.as_of else "the key's rights"
            return f"the offsite store refuses the key; check OFFSITE_KEY_ID, OFFSITE_KEY and {rights}: {reason}"
        case Cause.WRONG_LOGIN:
            return f"the offsite store refuses the key; check the user's name and OFFSITE_KEY: {reason}"
    when = f" as of {store.as_of}, which needs a bucket with versions" if store.as_of else ""
    return f"the offsite store cannot be read{when}: {reason}"
