"""Runs a shell script with secrets in a temporary container that has a network."""

import secrets
from contextlib import closing

from haop.clients.docker import compose, temporary
from haop.clients.docker.containers import Containers
from haop.system import programs

# With an init process, the shell gets the signal of Ctrl-C.
_OPTIONS = ("--rm", "--interactive", "--init", "--log-driver=none", "--no-healthcheck", "--cap-drop=ALL", "--user=0")


def run(image: str, script: str, network: str | None = None) -> str:
    """Run a script in a container of an image, and return the script's output.

    The script is the shell's standard input, so Docker stores and shows nothing of it. The container joins
    `network` if that exists, and else Docker's default network.

    Raises:
        CommandFailed: the script has failed.
    """
    name = f"haop-script-{secrets.token_hex(6)}"
    containers = Containers(name, None)
    with closing(containers.client) as client:
        joins = [f"--network={network}"] if network and containers.have_networks(network) else []
        argv = (
            "docker",
            "run",
            *_OPTIONS,
            *joins,
            f"--name={name}",
            "--env=TINI_KILL_PROCESS_GROUP=1",
            "--entrypoint=sh",
            image,
            "-s",
        )
        with temporary.named(client, name):
            return programs.run(argv, stdin=script, environment=compose.docker_environment(), timeout=None).stdout
