"""Runs git in the folder of a stack."""

import subprocess


def git(folder, *words):
    argv = ("git", "-c", "user.name=test", "-c", "user.email=test@example.com", *words)
    return subprocess.run(argv, cwd=folder, check=True, capture_output=True, text=True).stdout


def commit(folder, branch):
    git(folder, "checkout", "-b", branch)
    git(folder, "add", "--all")
    git(folder, "commit", "--message", branch)
