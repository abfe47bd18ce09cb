"""The watchdog device of a host, before a node gets it. It is never opened: that would arm it."""

from typing import TYPE_CHECKING

from haop.errors import Refused
from haop.model.config.hosts import WATCHDOG, watchdog_hint

if TYPE_CHECKING:
    from haop.docker.containers import Containers


def require_usable(containers: "Containers", host: str, device: str, image: str) -> None:
    """Refuse a device with which a node would not start, or which it could not use.

    Raises:
        Refused: with the commands for that host.
    """
    from haop.docker.helpers import is_writable  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    if not is_writable(containers, image, device, WATCHDOG):
        raise Refused(
            f"{host} has no device {device} that the user postgres (999) may write",
            hint=f"{watchdog_hint(device)}; or remove watchdog under [patroni] in haop.toml",
        )
