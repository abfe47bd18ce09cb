"""Hosts on one machine: namespaces, each with its own network address, sshd and Docker engine. Needs root."""

import atexit
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from haop.system.programs import run
from haop.system.waiting import wait_until
from tests.core.hosts import layers

_HERE = Path(__file__).parent
_SSH = Path("/etc/ssh/ssh_config.d")
_DISKS: dict[tuple[str, ...], Path] = {}
_LAYERS = (
    "docker/overlay2",
    "docker/containerd/daemon/io.containerd.content.v1.content/blobs",
    "docker/containerd/daemon/io.containerd.snapshotter.v1.overlayfs/snapshots",
)


class Network:
    """A bridge in its own namespace: in the root namespace, Docker's firewall drops bridged packets."""

    def __init__(self) -> None:
        """Take the first network number that no other test uses."""
        for number in range(100):
            self.name, self.prefix = f"haop-test{number}", f"10.77.{number}"
            # The first namespace makes /run/netns a mount, which would hide one that is added at the same time.
            argv = ("flock", "/run/haop-test-netns.lock", "ip", "netns", "add", self.name)
            if not subprocess.run(argv, check=False, capture_output=True).returncode:
                return
        raise RuntimeError("all networks for tests are taken: ip netns list")

    def plug(self, port: str, device: str, namespace: str) -> None:
        """Connect a device of a namespace, by process or name, to the switch."""
        run(("ip", "-n", self.name, "link", "add", port, "type", "veth", "peer", "name", device, "netns", namespace))
        run(("ip", "-n", self.name, "link", "set", port, "master", "switch", "up"))

    def unplug(self, port: str) -> None:
        """Delete the veth pair: unsent data of dead processes could keep it for minutes."""
        subprocess.run(("ip", "-n", self.name, "link", "del", port), check=False, capture_output=True)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Create the bridge and connect this machine to it; delete it afterwards."""
        try:
            run(("ip", "-n", self.name, "link", "add", "switch", "type", "bridge"))
            run(("ip", "-n", self.name, "link", "set", "switch", "up"))
            self.plug("here", self.name, "1")
            run(("ip", "addr", "add", f"{self.prefix}.254/24", "dev", self.name))
            run(("ip", "link", "set", self.name, "up"))
            yield
        finally:
            self.unplug("here")  # the kernel would delete it only later, and the next network has the same name
            run(("ip", "netns", "del", self.name))


class Host:
    """One simulated host: its name, its address, and its init process."""

    def __init__(self, number: int, network: Network, folder: Path, dockerd: Sequence[str] = ()) -> None:
        self._dockerd = dockerd
        self.name, self.address = f"h{number}", f"{network.prefix}.{number}"
        self._network = network
        self._number = number
        self.folder = folder / self.name
        self._process: subprocess.Popen[bytes] | None = None
        self._init_pid = 0

    @property
    def option(self) -> str:
        """The value for `haop init --host`."""
        return f"{self.name}=ssh://root@{self.address},{self.address}"

    @property
    def gateway(self) -> str:
        """The address of this machine, as the host sees it."""
        return f"{self._network.prefix}.254"

    @property
    def engine(self) -> str:
        """The host's Docker socket, bypassing ssh."""
        return f"unix:///proc/{self._init_pid}/root/run/docker.sock"

    @property
    def init_pid(self) -> int:
        """The ancestor of the host's daemons and containers."""
        return self._init_pid

    @property
    def inside(self) -> tuple[str, ...]:
        """The prefix that runs a command on the host."""
        return ("nsenter", f"--target={self._init_pid}", "--mount", "--net", "--pid", "--uts")

    def start(self) -> None:
        """Boot the host, and wait for its Docker daemon."""
        self.folder.mkdir(exist_ok=True)
        argv = (
            "unshare",
            "-m",
            "-n",
            "-u",
            "-p",
            "-f",
            "--mount-proc",
            "sh",
            str(_HERE / "host.sh"),
            self.name,
            self.address,
            str(self.folder),
            *self._dockerd,
        )
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        children = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children")
        self._init_pid = int(
            wait_until(lambda: children.read_text().strip(), deadline=10, waiting_for="the namespaces")
        )
        self._network.plug(str(self._number), "eth0", str(self._init_pid))
        wait_until(self._answers, deadline=60, pause=0.05, waiting_for=f"the Docker engine of {self.name}")
        run(("ip", "neigh", "flush", "to", self.address))  # the ARP cache still has the address as unreachable

    def _answers(self) -> bool:
        """Until the host has mounted its own /run, this machine's engine answers at that socket."""
        argv = ("docker", "-H", self.engine, "info", "--format", "{{.Name}}")
        return subprocess.run(argv, check=False, capture_output=True, text=True).stdout.strip() == self.name

    def power_off(self) -> None:
        """Kill all processes of the host at once."""
        self._end(signal.SIGKILL)

    def shut_down(self) -> None:
        """Let Docker stop its containers first. The daemon is the host's init process."""
        self._end(signal.SIGTERM)

    def _end(self, how: signal.Signals) -> None:
        if self._process:
            with suppress(ProcessLookupError):
                os.kill(self._init_pid, how)
            self._process.wait()
            self._network.unplug(str(self._number))
            self._process, self._init_pid = None, 0  # another process may get the id, and with it `run` and `engine`

    def run(self, *argv: str) -> None:
        """Run a program of this machine in the host's network namespace."""
        run(("nsenter", f"--net=/proc/{self._init_pid}/ns/net", *argv))

    @contextmanager
    def latency_to(self, other: Host, delay: float) -> Iterator[None]:
        """Delay packets to the other host by `delay` seconds during the block."""
        argv = (
            "nsenter",
            f"--net=/proc/{self._init_pid}/ns/net",
            sys.executable,
            "-m",
            "tests.core.hosts.latency",
            other.address,
        )
        with subprocess.Popen((*argv, str(delay))) as process:
            try:
                wait_until(lambda: self._has_delayed_route(other), deadline=10, waiting_for="the delayed route")
                yield
            finally:
                process.kill()

    def _has_delayed_route(self, other: Host) -> bool:
        route = ("ip", "route", "get", other.address)
        return "dev far" in run(("nsenter", f"--net=/proc/{self._init_pid}/ns/net", *route)).stdout

    def lose_data(self) -> None:
        """Delete the containers and volumes of a powered-off host; name, address and images stay."""
        for name in ("containers", "volumes"):
            shutil.rmtree(self.folder / "docker" / name, ignore_errors=True)

    def volume(self, name: str) -> Path:
        """The folder of one of the host's volumes, which can be read while the host is off."""
        return self.folder / "docker" / "volumes" / name / "_data"

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def renumber(self, number: int) -> None:
        """Give a powered-off host another address."""
        self.address = f"{self._network.prefix}.{number}"

    def add_address(self, number: int) -> None:
        """Give a running host a new source address; the old one answers until the host is powered off."""
        self.renumber(number)
        self.run("ip", "addr", "add", f"{self.address}/24", "dev", "eth0")
        self.run("ip", "route", "replace", f"{self._network.prefix}.0/24", "dev", "eth0", "src", self.address)

    def load(self, images: Sequence[str]) -> None:
        """Copy images from this machine's Docker to the host."""
        with subprocess.Popen(("docker", "save", *images), stdout=subprocess.PIPE) as saved:
            subprocess.run(("docker", "-H", self.engine, "load", "--quiet"), stdin=saved.stdout, check=True)


def _new_folder() -> Path:
    return Path(tempfile.mkdtemp(prefix=f"haop-hosts-{os.getpid()}-", dir="/var/tmp"))


def _disk_with(images: Sequence[str], host: Host, dockerd: Sequence[str]) -> Path:
    """The disk of a host that has only these images. A process makes it once."""
    wanted = layers.identities(images)
    if (key := (*images, *wanted.values(), *dockerd)) not in _DISKS:
        if not dockerd or "overlay2" in dockerd:
            _link_images(wanted, host)
        else:  # the containerd store and Podman have other formats
            host.start()
            host.load(images)
        host.power_off()
        _DISKS[key] = _new_folder()
        atexit.register(shutil.rmtree, _DISKS[key], ignore_errors=True)
        host.folder.rename(_DISKS[key])
    return _DISKS[key]


def _link_images(images: dict[str, str], host: Host) -> None:
    with layers.locked():
        if missing := layers.missing(images):
            _store_images(missing)
        layers.link_into(host.folder)
    others = layers.keep_only(images, host.folder)
    host.start()
    if others:
        run(("docker", "-H", host.engine, "rmi", *others), timeout=300)


def _store_images(images: Sequence[str]) -> None:
    with empty_hosts(1, ()) as (keeper,):
        layers.STORE.mkdir(exist_ok=True)
        keeper.folder.symlink_to(layers.STORE)
        keeper.start()
        keeper.load(images)


def copy_disk(disk: Path, folder: Path) -> None:
    """Give a host that is off the files of another one. Image layers never change, so they are hard-linked."""
    linked = [disk / path for path in _LAYERS if (disk / path).exists()]
    folder.mkdir()
    for source in (disk, *sorted({parent for path in linked for parent in path.parents if disk in parent.parents})):
        target = folder / source.relative_to(disk)
        target.mkdir(exist_ok=True)
        for path in source.iterdir():
            if path in linked:
                run(("cp", "--archive", "--link", str(path), str(target)), timeout=300)
            elif not any(path in layer.parents for layer in linked):
                run(("cp", "--archive", str(path), str(target)), timeout=300)


@contextmanager
def hosts(count: int, images: Sequence[str], dockerd: Sequence[str] = ()) -> Iterator[list[Host]]:
    """Start `count` hosts with these images; root reaches them over ssh without a prompt.

    `dockerd` is the command of another Docker daemon than this machine's.
    """
    with empty_hosts(count, dockerd) as made:
        disk = _disk_with(images, made[0], dockerd)
        for host in made:
            copy_disk(disk, host.folder)
            host.start()
        yield made


@contextmanager
def empty_hosts(count: int, dockerd: Sequence[str]) -> Iterator[list[Host]]:
    """Hosts that are off, and have no disk yet."""
    folder = _new_folder()
    network = Network()
    made = [Host(number, network, folder, dockerd) for number in range(1, count + 1)]
    ssh = _SSH / f"{network.name}.conf"
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        stack.enter_context(network.running())
        for name in ("id", "host_key"):
            run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / name)))
        key = (folder / "host_key.pub").read_text()
        (folder / "known_hosts").write_text(f"{network.prefix}.* {key}")
        ssh.write_text(
            f"Host {network.prefix}.*\n  IdentityFile {folder}/id\n  GlobalKnownHostsFile {folder}/known_hosts\n"
        )
        stack.callback(ssh.unlink)
        for host in made:
            stack.callback(host.power_off)
        yield made


if __name__ == "__main__":  # hosts for manual tests: python -m tests.core.hosts.lab IMAGE...
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with hosts(3, sys.argv[1:]) as made:
        print(*(f"{host.option}  {host.engine}" for host in made), sep="\n", flush=True)
        signal.pause()
