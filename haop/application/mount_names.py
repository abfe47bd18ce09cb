"""Matches the names of mounts against the entries with which the user excludes mounts, or paths in them. Pure."""

import re
from collections.abc import Collection, Iterable

COMPOSE_FOLDER = "."


def is_anonymous(volume: str) -> bool:
    """Return whether Docker has generated the volume's name."""
    return bool(re.fullmatch(r"[0-9a-f]{64}", volume))


def image_name(service: str) -> str:
    """Return the entry of `exclude` that leaves out the image of a service."""
    return f"image of {service}"


def is_excluded(name: str, exclude: Iterable[str]) -> bool:
    """Return whether an entry of `exclude` leaves out the whole mount of this name.

    >>> [is_excluded(name, ["./data", "."]) for name in (".", "./data/cache", "./database", "data")]
    [True, True, False, False]
    """
    return any(name == each or (each != COMPOSE_FOLDER and name.startswith(f"{each}/")) for each in exclude)


def excluded_in(name: str, exclude: Iterable[str]) -> list[str]:
    """Return the entries of `exclude` that name paths in the mount, relative to the mount.

    >>> excluded_in("./data", ["./data/*.log", "./logs", "data/tmp"])
    ['*.log']
    """
    return [each.removeprefix(f"{name}/") for each in exclude if each.startswith(f"{name}/")]


def unused_entries(exclude: Iterable[str], names: Collection[str]) -> list[str]:
    """Return the entries of `exclude` that name neither one of these mounts nor a path in one.

    >>> unused_entries(["./logs", "logs", "data/tmp", "/srv", "shop_data"], [".", "data", "/srv/media"])
    ['logs', 'shop_data']
    """
    return [each for each in exclude if not any(is_excluded(n, [each]) or excluded_in(n, [each]) for n in names)]
