"""Which mounts a failed start of a container blames. A node runs without those."""

import pytest

from haop.clients.docker import mounts

SOURCES = {"/etc/words.txt": "/srv/shop/data", "/archive": "/data"}


@pytest.mark.parametrize(("source", "expected"), [
    ("/srv/shop/data", ["/etc/words.txt"]),
    ("/host_mnt/srv/shop/data", ["/etc/words.txt"]),
    ("/data", ["/archive"]),
    ("/data/other", []),
])  # fmt: skip
def test_only_a_whole_path_names_a_mount(source, expected):
    error = f'error mounting "{source}" to rootfs at "/target": not a directory'
    assert list(mounts.named_in(error, SOURCES)) == expected
