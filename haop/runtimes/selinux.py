"""Lets containers read haop's own files on a machine with SELinux.

The label is the one that the option `z` of a bind mount sets. Compose has no such option for secrets, and a changed
mount would recreate the containers of every cluster, also on machines without SELinux.
"""

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

_ATTRIBUTE = "security.selinux"
_SHARED = b"system_u:object_r:container_file_t:s0\0"


def share(folders: Iterable[Path]) -> None:
    """Label these folders and their files for all containers; new files inherit the label. No link is followed.

    A file without a label, or on a file system that has one label for all (NFS), is left as it is.
    """
    if sys.platform != "linux":
        return
    for folder in folders:
        if folder.is_symlink():
            continue
        for parent, _, files in os.walk(folder):
            for path in (Path(parent), *(Path(parent, name) for name in files)):
                with suppress(OSError):
                    if b":container_file_t:" not in os.getxattr(path, _ATTRIBUTE, follow_symlinks=False):
                        os.setxattr(path, _ATTRIBUTE, _SHARED, follow_symlinks=False)
