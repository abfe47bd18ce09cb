"""Reads the table that `make upstream` prints."""

ALL_PASSED = ["passed"] * 8


def rows(out):
    """The cells of the table, by image."""
    lines = [[cell.strip() for cell in line.strip("|").split("|")] for line in out.splitlines() if line[:1] == "|"]
    assert lines[0] == [
        "image",
        "pull",
        "start",
        "protect",
        "restore",
        "adopt",
        "failover",
        "undo",
        "cleanup",
        "digest",
    ]
    return {image: cells for image, *cells in lines[2:]}
