"""The git history of the checkout. Without git, as in an unpacked archive, the history is empty."""

import hashlib

from tests import checkout

_LAST_COMMITS = 20


def changed_files(root):
    """The files of the last commits, those of the newest commit first."""
    names = checkout.git_text("log", f"--max-count={_LAST_COMMITS}", "--name-only", "--format=", root=root).splitlines()
    return list(dict.fromkeys(filter(None, names)))


def commits(root):
    return int(checkout.git_text("rev-list", "--count", "HEAD", root=root) or 0)


def fingerprint(root):
    """A hash that changes with the code, committed or not."""
    if head := checkout.git("rev-parse", "HEAD", root=root):
        parts = [head, checkout.git("diff", "HEAD", root=root) or b""]
    else:
        parts = [path.read_bytes() for path in checkout.files(root)]
    return hashlib.sha256(b"".join(parts)).hexdigest()[:12]
