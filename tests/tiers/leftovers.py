"""Removes the servers that an interrupted run has left. They would slow down the run that resumes it."""

import os
import re
import shutil
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

import psutil

from haop.core.state import directory
from tests.server import kernel

# Of support.folder, lab.hosts and server_from, with the id of their process.
_FOLDER = re.compile(r"haop-(?:test|hosts|server)-(\d+)-\w+")
_PARENTS = {Path(tempfile.gettempdir()), Path("/var/tmp")}  # noqa: S108 - as in lab.py
_PROJECT = "com.docker.compose.project"
_IDENTITY = '{{index .Labels "io.haop.id"}}'
_SSH = Path("/etc/ssh/ssh_config.d")


def remove_all(parents=_PARENTS):
    # An interrupted test may have removed its folder, and not its containers.
    of_stacks = {folder for _, where in _stacks() for folder in Path(where).parents if folder.parent in parents}
    for folder in sorted(of_stacks.union(*(parent.glob("haop-*") for parent in parents))):
        if is_abandoned(folder):
            print(f"removing what an interrupted run has left: {folder}")
            remove(folder)


def is_abandoned(folder):
    return (found := _FOLDER.fullmatch(folder.name)) and not psutil.pid_exists(int(found[1]))


def remove(folder):
    """End the processes that name the folder, and remove its server, stacks, file systems and simulated network."""
    kernel.remove(folder)
    _kill_processes(folder)  # before the stacks, because a guard would start the containers again
    _remove_stacks(folder)
    mounts = [each.mountpoint for each in psutil.disk_partitions(all=True)]
    for mount in sorted((each for each in mounts if Path(each).is_relative_to(folder)), reverse=True):
        _run("umount", "--lazy", mount)
    for config in _SSH.glob("haop-test*.conf"):
        if str(folder) in config.read_text():
            _run("ip", "netns", "del", config.stem)
            config.unlink()
    shutil.rmtree(folder, ignore_errors=True)


def _kill_processes(folder):
    for process in psutil.process_iter(["cmdline"]):
        if str(folder) in " ".join(process.info["cmdline"] or ()) and process.pid != os.getpid():
            with suppress(psutil.Error):
                process.suspend()  # so that it starts no further child
                for each in (*process.children(recursive=True), process):
                    with suppress(psutil.Error):
                        each.kill()


def _stacks():
    """The name and the folder of the Compose project of each container."""
    labels = f'{{{{.Label "{_PROJECT}"}}}}\t{{{{.Label "{_PROJECT}.working_dir"}}}}'
    return [line.split("\t") for line in _run("docker", "ps", "--all", "--format", labels).splitlines()]


def _remove_stacks(folder):
    for project in {project for project, where in _stacks() if Path(where).is_relative_to(folder)}:
        for kind, options in (("container", ["--all"]), ("volume", []), ("network", [])):
            found = _run("docker", kind, "ls", "--quiet", *options, "--filter", f"label={_PROJECT}={project}").split()
            if found and kind == "volume":
                for home in filter(
                    None, map(directory.for_cluster, _run("docker", kind, "inspect", "-f", _IDENTITY, *found).split())
                ):
                    shutil.rmtree(home, ignore_errors=True)
            if found:
                _run("docker", kind, "rm", "--force", *found)


def _run(*argv):
    """The output of a program; nothing if it is missing, as Docker may be."""
    if not shutil.which(argv[0]):
        return ""
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout
