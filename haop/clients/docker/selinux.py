"""A mount with `:Z` gives its files a label that only one container may use, and the label outlives that container."""

import docker

from haop.clients.docker import temporary, volumes
from haop.clients.docker.engine import translate_errors


def share(client: docker.APIClient, image: str, volume: str) -> None:
    """Give a volume or folder the label that Docker's own volumes have, if Docker uses SELinux.

    The nodes do not mount it with `:z` themselves: with that kind of mount Docker creates a folder that is missing,
    as on a disk that is not mounted yet.
    """
    with translate_errors(f"relabel {volume} for SELinux"):
        if "name=selinux" not in (client.info().get("SecurityOptions") or ()) or not volumes.exists(client, volume):
            return
        host = {"binds": [f"{volume}:/volume:ro,z"]}
        with temporary.container(client, image, ["true"], host, keep_volumes=True) as created:
            temporary.run(client, created)
