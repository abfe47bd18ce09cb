"""For `fast_failover`: probes the leader's host, and cuts this host off from the leader with nftables."""

import ipaddress
import socket
import subprocess
from contextlib import suppress
from pathlib import Path
from threading import Lock

from haop.agent.votes import Term

PROBE_SECONDS = 0.3
_MARK = 0x68616F70  # "haop": the probe's packets pass the cut
_SO_NETNS_COOKIE = 71  # Linux 5.14
_REMOVE = "add table ip {table}\ndelete table ip {table}\n"
# No timeout: the old leader may be frozen for any time. A reset ends the WAL receiver, the endpoint's checks and
# Patroni's requests at once. The old leader's own requests are refused, too: in failsafe mode they prevent an election.
_CUT = """table ip {table} {{
    {flags}
    chain out {{
        type filter hook output priority -10
        meta mark {mark} accept
        ip daddr {address} tcp dport {{ {ports} }} reject with tcp reset
    }}
    chain in {{
        type filter hook input priority -10
        ip saddr {address} tcp dport {api_port} reject with tcp reset
    }}
}}
"""


class FenceError(Exception):
    """nftables has refused a change."""


class Fence:
    """The nftables tables of one cluster on this host.

    A cut has two tables with the same rules. The ordinary one outlasts the watcher, but not a reload of the firewall
    (`nft flush ruleset`). The other one belongs to a child process: the kernel removes it when that process ends, and
    lets no other process do so. Linux before 5.12 refuses it; `restore` then leaves a short gap after a reload.
    """

    def __init__(self, project: str, *, api_port: int = 0, etcd_port: int = 0) -> None:
        """`api_port` is that of this host's Patroni. Only `lift` works without the ports."""
        self._table = f"haop_fence_{project}"
        self._api_port = api_port
        self._etcd_port = etcd_port
        self._lock = Lock()  # `restore` has a thread of its own, and must not undo `lift`
        self._term: Term | None = None
        self._owner: subprocess.Popen[bytes] | None = None

    def cut(self, term: Term) -> None:
        """Cut this host off from the leader, in place of any earlier cut."""
        with self._lock:
            _nft(self._script(term))
            if term != self._term:
                self._release()
                self._owner = _hold(self._rules(term, f"{self._table}.held", "flags owner"))
            self._term = term

    def restore(self) -> None:
        """Load the table of the current cut again, if there is a cut. That is atomic, also if the table is there."""
        with self._lock:
            if self._term:
                _nft(self._script(self._term))

    def check(self) -> None:
        """Ask the kernel whether it would accept a cut, and change nothing."""
        _nft(self._script(Term("", 0, 0, "127.0.0.1", 1, 2)), "--check")

    def lift(self) -> None:
        """Remove the cut, if there is one."""
        with self._lock:
            self._term = None
            self._release()
            _nft(_REMOVE.format(table=self._table))

    def _release(self) -> None:
        if self._owner:
            with self._owner:
                self._owner.kill()
        self._owner = None

    def _script(self, term: Term) -> str:
        return _REMOVE.format(table=self._table) + self._rules(term, self._table)

    def _rules(self, term: Term, table: str, flags: str = "") -> str:
        return _CUT.format(
            table=table,
            flags=flags,
            mark=_MARK,
            address=ipaddress.IPv4Address(term.address),
            ports=", ".join(f"{port:d}" for port in sorted({term.port, term.api_port, self._etcd_port})),
            api_port=self._api_port,
        )


def answers(term: Term) -> bool:
    """Whether the leader's host answers on PostgreSQL's port. A refusal is an answer: Patroni handles that case."""
    with socket.socket() as probe:
        with suppress(PermissionError):  # without NET_ADMIN there is no cut to pass
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, _MARK)
        probe.settimeout(PROBE_SECONDS)
        try:
            probe.connect((term.address, term.port))
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
    return True


def boot() -> str:
    """An identifier that changes when the host loses its nftables: with the kernel, or with a system container."""
    kernel = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    with socket.socket() as any_socket, suppress(OSError):
        return f"{kernel}:{any_socket.getsockopt(socket.SOL_SOCKET, _SO_NETNS_COOKIE, 8).hex()}"
    return kernel


def _hold(table: str) -> subprocess.Popen[bytes]:
    """An `nft` that loads this table, and then waits for the end of its input, which is that of this process."""
    line = "".join(f"{each} " if each.endswith("{") else f"{each}; " for each in map(str.strip, table.splitlines()))
    quiet = subprocess.DEVNULL
    try:
        owner = subprocess.Popen(("nft", "--interactive"), bufsize=0, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet)
        assert owner.stdin
        owner.stdin.write(f"{line}\n".encode())  # it reads one command from each line
    except OSError as error:
        raise FenceError(str(error)) from error
    return owner


def _nft(script: str, *options: str) -> None:
    try:
        subprocess.run(("nft", *options, "-f", "-"), input=script, text=True, capture_output=True, check=True)
    except subprocess.CalledProcessError as error:
        raise FenceError(error.stderr.strip().partition("\n")[0] or str(error)) from error
    except OSError as error:
        raise FenceError(str(error)) from error
