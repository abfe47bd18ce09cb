"""Configures, lists and restores snapshots with the command line."""

import json
import re
from pathlib import Path

from haop.core.project import toml_text


def restored(stack, path, *target):
    """Restore a path, and return where haop says that it is."""
    where = re.search(r"(?m)^restored .* as (.*)", stack.haop("restore", "file", path, *target or ["--latest"]))[1]
    if in_volume := re.fullmatch(r"(?:(.*) in )?the volume (\S+)", where):
        return stack.volume(in_volume[2]) / (in_volume[1] or "")
    return Path(where)


def configure(stack, code=0, **keys):
    config = stack.project / "haop.toml"
    config.write_text(toml_text.with_table(config.read_text(), "backup", keys))
    stack.haop("up", "--yes", code=code)


def snapshots(stack):
    """Return the IDs of the snapshots of the files, without those of images and dumps."""
    if not any(stack.repository.glob("haop-files/snapshots/*")):
        return set()
    return {snapshot["id"] for snapshot in json.loads(restic(stack, "snapshots", "--json", "--path=/files"))}


def newest_paths(stack):
    return restic(stack, "ls", "--path=/files", "latest")


def restic(stack, *arguments):
    """Read the repository without haop."""
    image = stack.docker("inspect", "--format={{.Config.Image}}", stack.guard)
    options = ("--repo=/repository", "--insecure-no-password", "--no-lock", "--no-cache")
    mount = f"--volume={stack.repository}/haop-files:/repository:ro"
    return stack.docker("run", "--rm", "--network=none", "--user=0", mount, image, "restic", *options, *arguments)
