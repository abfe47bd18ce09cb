"""The images of the lab's hosts. Each is unpacked once on this machine, and all hosts link to its layers."""

import fcntl
import json
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from haop.system.programs import run

# The folder of a host whose engine has all images so far. They take minutes to unpack, so it outlives the process.
STORE = Path("/var/tmp/haop-layers")  # noqa: S108 - on the file system of the hosts
_INDEX = Path("docker/image/overlay2")


@contextmanager
def locked() -> Iterator[None]:
    with STORE.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def identities(images: Sequence[str]) -> dict[str, str]:
    """The ID of each image on this machine's engine."""
    return dict(
        zip(images, run(("docker", "image", "inspect", "--format={{.Id}}", *images)).stdout.split(), strict=True)
    )


def missing(images: dict[str, str]) -> list[str]:
    """The images that the store lacks, or has with another ID."""
    tags, stored = _tags(STORE), _stored(STORE)
    return [
        name
        for name, identity in images.items()
        if identity not in stored or (not _is_id(name, identity) and tags.get(_tag(name)) != identity)
    ]


def link_into(folder: Path) -> None:
    """Give a host that is off all images of the store. An engine never changes a layer, and removes only the link."""
    shutil.copytree(STORE / _INDEX, folder / _INDEX)
    shutil.copytree(
        STORE / "docker/overlay2", folder / "docker/overlay2", symlinks=True, ignore=lambda *_: ("diff", "work")
    )
    for layer in STORE.glob("docker/overlay2/*/diff"):
        (link := folder / layer.relative_to(STORE)).symlink_to(layer)
        link.with_name("committed").touch()  # or `docker save` would mount the layer for writing


def keep_only(images: dict[str, str], folder: Path) -> set[str]:
    """Take all other tags from a host that is off. Return the IDs of the other images, for its engine to remove."""
    repositories = {}
    for name, identity in images.items():
        if not _is_id(name, identity):
            repositories.setdefault(_tag(name).rpartition(":")[0], {})[_tag(name)] = identity
    (folder / _INDEX / "repositories.json").write_text(json.dumps({"Repositories": repositories}))
    # The engine would keep the parent of an image, and remove an untagged parent with its last child.
    for parent in (folder / _INDEX).glob("imagedb/metadata/sha256/*/parent"):
        parent.unlink()
    return _stored(folder) - {*images.values()}


def _stored(folder: Path) -> set[str]:
    return {f"sha256:{path.name}" for path in (folder / _INDEX).glob("imagedb/content/sha256/*")}


def _tags(folder: Path) -> dict[str, str]:
    if not (file := folder / _INDEX / "repositories.json").exists():
        return {}
    return {tag: image for tags in json.loads(file.read_text())["Repositories"].values() for tag, image in tags.items()}


def _tag(name: str) -> str:
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def _is_id(name: str, identity: str) -> bool:
    return identity.removeprefix("sha256:").startswith(name.removeprefix("sha256:"))
