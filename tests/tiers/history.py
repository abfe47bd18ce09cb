"""The git history of the checkout. Without git, as in an unpacked archive, the history is empty."""

import hashlib
import subprocess

_LAST_COMMITS = 20


def changed_files(root):
    """The files of the last commits, those of the newest commit first."""
    names = _git(root, "log", f"--max-count={_LAST_COMMITS}", "--name-only", "--format=").splitlines()
    return list(dict.fromkeys(filter(None, names)))


def commits(root):
    return int(_git(root, "rev-list", "--count", "HEAD") or 0)


def fingerprint(root):
    """A hash that changes with the code, committed or not."""
    return hashlib.sha256((_git(root, "rev-parse", "HEAD") + _git(root, "diff", "HEAD")).encode()).hexdigest()[:12]


def _git(root, *arguments):
    try:
        done = subprocess.run(("git", *arguments), cwd=root, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return ""
    return done.stdout.decode(errors="replace")
