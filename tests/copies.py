"""Copies of a project's folder, and what commands do in them."""

import subprocess
from pathlib import Path

from typer.testing import CliRunner

from haop.cli.app import app


def copy_of(folder: Path, target: Path | None = None) -> Path:
    target = target or folder.with_name("staging")
    subprocess.run(("cp", "-a", folder, target), check=False)  # files of a running server may vanish meanwhile
    return target


def assert_refused(copy: Path, original: Path, command: str) -> None:
    done = CliRunner().invoke(app, ["-C", str(copy), *command.split()], catch_exceptions=False)
    text = " ".join(done.stderr.split())
    assert (done.exit_code, f"is a copy of {original}:" in text, "haop copy" in text) == (2, True, True), done.output
