"""Hosts on one machine: namespaces, each with its own network address, sshd and Docker engine. Needs root."""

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

_HERE = Path(__file__).parent
_SSH = Path("/etc/ssh/ssh_config.d")


class Network:
    """A switch in a namespace of its own: the firewall that Docker sets up here drops what others bridge."""

    def __init__(self) -> None:
        """The first that no other test has."""
        for number in range(100):
            self.name, self.prefix = f"haop-test{number}", f"10.77.{number}"
            if not subprocess.run(("ip", "netns", "add", self.name), check=False, capture_output=True).returncode:
                return
        raise RuntimeError("all networks for tests are taken: ip netns list")

    def plug(self, port: str, device: str, namespace: str) -> None:
        """Connect a device of a namespace, by process or name, to the switch."""
        run(("ip", "-n", self.name, "link", "add", port, "type", "veth", "peer", "name", device, "netns", namespace))
        run(("ip", "-n", self.name, "link", "set", port, "master", "switch", "up"))

    def unplug(self, port: str) -> None:
        """Remove it: unsent data of dead processes could keep it for minutes."""
        subprocess.run(("ip", "-n", self.name, "link", "del", port), check=False, capture_output=True)

    @contextmanager
    def running(self) -> Iterator[None]:
        """This machine is connected to it while the context is open."""
        try:
            run(("ip", "-n", self.name, "link", "add", "switch", "type", "bridge"))
            run(("ip", "-n", self.name, "link", "set", "switch", "up"))
            self.plug("here", self.name, "1")
            run(("ip", "addr", "add", f"{self.prefix}.254/24", "dev", self.name))
            run(("ip", "link", "set", self.name, "up"))
            yield
        finally:
            run(("ip", "netns", "del", self.name))


class Host:
    """One host, from the outside: its name, its address, and its first process."""

    def __init__(self, number: int, network: Network, folder: Path, dockerd: Sequence[str] = ()) -> None:
        self._dockerd = dockerd
        self.name, self.address = f"h{number}", f"{network.prefix}.{number}"
        self._network = network
        self._number = number
        self.folder = folder / self.name
        self._process: subprocess.Popen[bytes] | None = None
        self._first = 0

    @property
    def option(self) -> str:
        """How `haop init --host` has it."""
        return f"{self.name}=ssh://root@{self.address},{self.address}"

    @property
    def engine(self) -> str:
        """Its Docker engine, past ssh."""
        return f"unix:///proc/{self._first}/root/run/docker.sock"

    @property
    def inside(self) -> tuple[str, ...]:
        """The beginning of a command that runs on it."""
        return ("nsenter", f"--target={self._first}", "--mount", "--net", "--pid")

    def start(self) -> None:
        """Switch it on, and wait for its Docker engine."""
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
        self._first = int(wait_until(lambda: children.read_text().strip(), deadline=10, waiting_for="the namespaces"))
        self._network.plug(str(self._number), "eth0", str(self._first))
        wait_until(self._answers, deadline=60, pause=0.05, waiting_for=f"the Docker engine of {self.name}")
        run(("ip", "neigh", "flush", "to", self.address))  # this machine remembers that nobody was there

    def _answers(self) -> bool:
        asked = subprocess.run(("docker", "-H", self.engine, "info"), check=False, capture_output=True)
        return asked.returncode == 0

    def power_off(self) -> None:
        """Kill everything that runs on it, at once."""
        if self._process:
            with suppress(ProcessLookupError):
                os.kill(self._first, signal.SIGKILL)
            self._process.wait()
            self._network.unplug(str(self._number))
            self._process = None

    def run(self, *argv: str) -> None:
        """Run a program of this machine in its network."""
        run(("nsenter", f"--net=/proc/{self._first}/ns/net", *argv))

    @contextmanager
    def far_from(self, other: "Host", delay: float) -> Iterator[None]:
        """Packets to the other host take so many seconds longer while the context is open."""
        argv = ("nsenter", f"--net=/proc/{self._first}/ns/net", sys.executable, "-m", "tests.hosts.far", other.address)
        with subprocess.Popen((*argv, str(delay))) as process:
            try:
                wait_until(lambda: self._leads_far(other), deadline=10, waiting_for="the longer way")
                yield
            finally:
                process.kill()

    def _leads_far(self, other: "Host") -> bool:
        route = ("ip", "route", "get", other.address)
        return "dev far" in run(("nsenter", f"--net=/proc/{self._first}/ns/net", *route)).stdout

    def lose_data(self) -> None:
        """While it is off: as another machine with the same name, address and images."""
        for name in ("containers", "volumes"):
            shutil.rmtree(self.folder / "docker" / name, ignore_errors=True)

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def renumber(self, number: int) -> None:
        """While it is off: the same machine gets another address."""
        self.address = f"{self._network.prefix}.{number}"

    def add_address(self, number: int) -> None:
        """While it is on: it sends from another address, and also answers at the former until it is switched off."""
        self.renumber(number)
        self.run("ip", "addr", "add", f"{self.address}/24", "dev", "eth0")
        self.run("ip", "route", "replace", f"{self._network.prefix}.0/24", "dev", "eth0", "src", self.address)

    def load(self, images: Sequence[str]) -> None:
        """Give it images of this machine's engine."""
        with subprocess.Popen(("docker", "save", *images), stdout=subprocess.PIPE) as saved:
            subprocess.run(("docker", "-H", self.engine, "load", "--quiet"), stdin=saved.stdout, check=True)

    def copy(self, other: "Host") -> None:
        """Take over the disk of a host that is off. The layers of its images never change, so they are shared."""
        shutil.copytree(other.folder, self.folder, symlinks=True, ignore=shutil.ignore_patterns("docker"))
        (self.folder / "docker").mkdir()
        for path in (other.folder / "docker").iterdir():
            link = ("--link",) if path.name == "overlay2" else ()
            run(("cp", "--archive", *link, str(path), str(self.folder / "docker")), timeout=300)


@contextmanager
def hosts(count: int, images: Sequence[str], dockerd: Sequence[str] = ()) -> Iterator[list[Host]]:
    """So many hosts, which have these images, and which root can reach over ssh without a question.

    `dockerd` is the command of another engine than this machine's.
    """
    folder = Path(tempfile.mkdtemp(prefix="haop-hosts-", dir="/var/tmp"))
    network = Network()
    made = [Host(number, network, folder, dockerd) for number in range(1, count + 1)]
    ssh = _SSH / f"{network.name}.conf"
    with ExitStack() as stack:
        stack.enter_context(network.running())
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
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
        first, *others = made
        first.start()
        first.load(images)
        first.power_off()
        for host in others:
            host.copy(first)
        for host in made:
            host.start()
        yield made


if __name__ == "__main__":  # hosts to play with: python -m tests.hosts.lab IMAGE...
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with hosts(3, sys.argv[1:]) as made:
        print(*(f"{host.option}  {host.engine}" for host in made), sep="\n", flush=True)
        signal.pause()
