"""No member of etcd is downgraded: an older one may not read its data. Its volume says what it has run."""

import re
from collections.abc import Iterable
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from haop.errors import Refused

if TYPE_CHECKING:
    from haop.docker.containers import Containers

RECORD = PurePosixPath("/etc/haop/etcd-version")


def newest(texts: Iterable[str]) -> str | None:
    """The highest version among these versions and names of images; None if none has one.

    >>> newest(["3.6.9", "quay.io/coreos/etcd:v3.6.14-arm64", "10.0.0.1:5000/etcd:latest", ""])
    '3.6.14'
    """
    found = (match[1] for text in texts if (match := re.search(r"(?:^|:v?)(\d+\.\d+\.\d+)(?![.\d])", text)))
    return max(found, key=lambda version: tuple(map(int, version.split("."))), default=None)


def known(containers: "Containers", member: str) -> str | None:
    """The highest version that a member has had; None if it has no container, without which its volume is closed."""
    if not (found := containers.inspect(member)):
        return None
    return newest([found["Config"]["Image"], (containers.read(member, RECORD) or b"").decode()])


def require_not_older(member: str, had: str | None, wanted: str) -> None:
    """Refuse a downgrade.

    Raises:
        Refused: names both versions.
    """
    if had and newest([had, wanted]) != wanted:
        raise Refused(
            f"{member} has run etcd {had}, and would be downgraded to {wanted}",
            hint=f'upgrade haop on this machine, or set version = "{had}" under [etcd] in haop.toml',
        )
