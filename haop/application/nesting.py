"""Whether a path lies within another. Each job of the snapshots loads this module, so it imports nothing."""


def is_in(path: str, folder: str) -> bool:
    """Return whether the path is the folder or lies below it."""
    return path == folder or is_below(path, folder)


def is_below(path: str, folder: str) -> bool:
    """Return whether the path lies below the folder, by text alone; the folder itself does not count."""
    return path.startswith(f"{folder}/")
