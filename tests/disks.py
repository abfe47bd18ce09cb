"""Small loop-mounted file systems for the data of nodes, which tests can fill. Needs root."""

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support

# Eight WAL segments take 128 MB, and a server whose disk was full keeps that many until its next checkpoint.
_SIZE, _SMALLEST = 400 * 2**20, 50 * 2**20


def skip_reason() -> str | None:
    """Why loop devices cannot be mounted here, or None. Root in a container may have none."""
    if os.geteuid():
        return "only root makes file systems"
    with support.folder() as folder, (folder / "disk").open("wb") as file:
        file.truncate(2**20)
        try:
            _run("losetup", "--detach", _run("losetup", "--find", "--show", file.name))
        except (OSError, subprocess.CalledProcessError) as error:
            return f"no file system of a file's can be mounted here: {error}"
    return None if shutil.which("mkfs.ext4") else "mkfs.ext4 is not on this machine"


@contextmanager
def small_disks(cluster: Cluster, nodes: Sequence[str], folder: Path) -> Iterator[None]:
    """Mount a small file system for each node, before `up`. The cluster is destroyed before they are unmounted."""
    with ExitStack() as made:
        for node in nodes:
            made.enter_context(_small_disk(cluster, node, folder / f"disk-{node}"))
        made.callback(support.destroy, cluster)
        yield


@contextmanager
def _device(image: Path, size: int) -> Iterator[str]:
    """A loop device with an empty file system."""
    with image.open("wb") as file:
        file.truncate(size)
    _run("mkfs.ext4", "-q", "-m", "0", "-b", "4096", str(image))
    device = _run("losetup", "--find", "--show", str(image))
    try:
        yield device
    finally:
        _run("losetup", "--detach", device)


@contextmanager
def small_folder(folder: Path, size: int = _SIZE) -> Iterator[None]:
    """Create that folder and mount a small file system on it; unmount it afterwards, once it is no longer busy."""
    folder.mkdir()
    with _device(folder.with_suffix(".disk"), size) as device:
        _run("mount", device, str(folder))
        try:
            yield
        finally:
            unmount(folder)


@contextmanager
def _small_disk(cluster: Cluster, node: str, image: Path) -> Iterator[None]:
    home = cluster.project.dot_haop / "local" / node
    with _device(image, _SIZE) as device:
        if cluster.project.spec.runtime == "compose":
            name, cluster_id = cluster.project.spec.name, cluster.secrets.cluster_id
            labels = (
                f"com.docker.compose.project={name}",
                f"com.docker.compose.volume={node}",
                f"io.haop.id={cluster_id}",
            )
            options = ("type=ext4", f"device={device}")
            _run(
                "docker",
                "volume",
                "create",
                *(a for o in options for a in ("--opt", o)),
                *(a for label in labels for a in ("--label", label)),
                f"{name}_{node}",
            )
        else:
            home.mkdir(parents=True)
            _run("mount", device, str(home))
        try:
            yield
        finally:
            unmount(home)


def unmount(home: Path) -> None:
    """Unmount the file system, once no process uses it."""
    wait_until(lambda: _unmounted(home), deadline=60, pause=0.2, waiting_for=f"{home} to be left by all")


def _unmounted(home: Path) -> bool:
    """Try to unmount; whether it is unmounted. A process that was just killed may keep it busy for a moment."""
    return not home.is_mount() or not subprocess.run(("umount", str(home)), check=False, capture_output=True).returncode


@contextmanager
def small_project(runtime: str, folder: Path) -> Iterator[Cluster]:
    """A cluster, not started, with its project on a small file system and its data on another; removed afterwards."""
    image, home, data = folder / "disk", folder / "small", folder / "data"
    home.mkdir()
    data.mkdir(mode=0o755)
    with ExitStack() as made:
        _run("mount", made.enter_context(_device(image, _SMALLEST)), str(home))
        made.callback(unmount, home)
        cluster = support.make_project(home / "shop", runtime=runtime, guard=True, nodes=3, durability="sync")
        if runtime == "local":
            local = cluster.project.dot_haop / "local"
            local.mkdir(parents=True)
            _run("mount", "--bind", str(data), str(local))
            made.callback(unmount, local)
        made.callback(support.destroy, cluster)
        yield cluster


def fill(cluster: Cluster, node: str) -> None:
    """Fill the node's disk to the last block: a file system that refuses a large file may still accept small ones."""
    support.run_shell_on_node(
        cluster,
        node,
        'cat /dev/zero >"$PGDATA.filler" 2>/dev/null || true; n=0; '
        'while echo >"$PGDATA.filler.$n"; do n=$((n + 1)); sync -f "$PGDATA.filler"; done 2>/dev/null',
    )


def remove_filler(cluster: Cluster, node: str) -> None:
    """Remove the files that `fill` wrote."""
    support.run_shell_on_node(cluster, node, 'rm -f "$PGDATA".filler*')


def fill_folder(folder: Path) -> list[Path]:
    """Fill the folder's file system, to the last block and the last directory entry."""
    made: list[Path] = []
    for size in (2**20, 4096, 1):
        with suppress(OSError):
            while True:
                made.append(folder / f"filler.{len(made)}")
                with made[-1].open("wb") as file:
                    file.write(bytes(size))
                    file.flush()
                    os.fsync(file.fileno())
    return [file for file in made if file.exists()]


def _run(*argv: str) -> str:
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout.strip()
