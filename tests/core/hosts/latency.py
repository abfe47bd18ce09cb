"""Adds latency to the packets for one address. Runs in the host's network namespace until it is killed.

    nsenter --net=/proc/PID/ns/net python latency.py ADDRESS SECONDS

Many small kernels lack netem. So the route leads through a TUN device, whose packets this program reads and writes back
later.
"""

import asyncio
import fcntl
import os
import struct
import sys
from pathlib import Path

from haop.system.programs import run

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 1, 0x1000  # linux/if_tun.h
TABLE = "100"


def main(address: str, delay: float) -> None:
    """Delay all packets to the address."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"far", IFF_TUN | IFF_NO_PI))
    run(("ip", "link", "set", "far", "up"))
    settings = Path("/proc/sys/net/ipv4")
    (settings / "ip_forward").write_text("1")
    (settings / "conf/far/accept_local").write_text("1")  # the packets return with this host's source address
    for name in ("all", "far", "eth0"):
        (settings / "conf" / name / "rp_filter").write_text("0")
    run(("ip", "route", "replace", address, "dev", "eth0", "table", TABLE))
    run(("ip", "rule", "add", "iif", "far", "lookup", TABLE))
    run(("ip", "route", "add", address, "dev", "far"))

    loop = asyncio.new_event_loop()
    loop.add_reader(device, lambda: loop.call_later(delay, os.write, device, os.read(device, 65536)))
    loop.run_forever()


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]))
