"""A restore for a node on another host than the repository's: it is recovered there, and then sent to the node."""

from collections.abc import Callable, Generator, Sequence
from pathlib import PurePosixPath

from haop.core.runtimes.base import RESTORED
from haop.core.runtimes.compose import scripts
from haop.core.runtimes.hosts import ssh
from haop.core.runtimes.hosts.stack import FILES, HostStack, packed
from haop.errors import CommandFailed, HaopError
from haop.model.config.sections import image_layout
from haop.model.config.spec import ClusterSpec
from haop.model.service import Service

_PASSWORD = "superuser_password"  # noqa: S105 - a file of the node; the recovery sets the present password
# A second archive follows only a complete first one. If the script has staged no data, the node's staged data go.
_SEND = 'cd "$0" && : >whole && if [ -d "$1" ]; then tar -c "$1"; fi && tar -c whole'
_RECEIVE = 'cd "$0" && rm -rf "$1" whole && { tar -x --ignore-zeros && rm whole && sync -f . || ! rm -rf "$1"; }'


def run(
    spec: ClusterSpec,
    stack: HostStack,
    service: Service,
    arguments: Sequence[str],
    report: Callable[[str], None],
    *,
    to: tuple[HostStack, str],
) -> Generator[bytes]:
    """Run a service's restore script on `stack`, yield its output, and send the restored data to another host.

    `to` is the receiving host and its node.
    """
    from haop.clients.docker import compose, helpers, images  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    (target, node), paths, image = to, image_layout(spec.postgres), str(service.image)
    data, (data_volume, secrets) = (
        PurePosixPath(paths.data),
        (f"haop-{use}-{spec.name}" for use in ("restore", "restore-files")),
    )
    files = {_PASSWORD: target.containers.files.read(node, FILES / _PASSWORD) or b""}
    folders = {f"{spec.name}_{service.name}-files": "/etc/haop", secrets: "/run/secrets"}
    location = (str(data.parent), f"{data.name}.{RESTORED}")
    helpers.remove_volume(stack.containers, data_volume)  # of a haop that was killed
    try:
        helpers.write_volume(stack.containers, image, secrets, [packed(files, 0, 0o444)])
        yield from scripts.run_isolated(
            stack.containers, service, arguments, report, data=data, node=None, folders=folders,
            writable={data_volume: paths.mount}, platform=spec.compose.platform,
        )  # fmt: skip
        report(f"haop: send the copy to {node}")
        found = target.containers.inspect(node)
        assert found, "its files were just read"
        shell = ("--user=postgres", "--entrypoint=sh")
        sender = (f"--volume={data_volume}:{paths.mount}", *shell, image, "-c", f'mkdir -p "$0" && {_SEND}', *location)
        receiver = (
            f"--volumes-from={found['Id']}",
            *shell,
            images.nearest(target.containers, found),
            "-c",
            f'mkdir -p "$0" && {_RECEIVE}',
            *location,
        )
        try:
            compose.pipe((ssh.engine(stack.host), sender), (ssh.engine(target.host), receiver))
        except CommandFailed as error:
            message = f"the copy could not be sent from {stack.host.name} to {node}: {error.message}"
            raise HaopError(message, hint="check both disks, then repeat the command") from error
    finally:
        for volume in (data_volume, secrets):
            helpers.remove_volume(stack.containers, volume)
