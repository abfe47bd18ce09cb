"""The name server of a simulated machine: it knows no name, and says so at once.

Docker passes the name of a stopped container on to the machine's name server. Without one, each such lookup would wait
for its timeout, and delay the stop of the container that has asked.
"""

import socket
from pathlib import Path

NAME = "name-server"  # of its process
# Not on 127.0.0.1: for a container with `dns_opt`, Docker 20.10 would ask the container's own loopback.
ADDRESS = "192.0.2.53"
_NO_SUCH_NAME = b"\x81\x83"  # the flags of a DNS answer


def main() -> None:
    Path("/proc/self/comm").write_text(NAME)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind((ADDRESS, 53))
        while True:
            question, client = server.recvfrom(4096)
            server.sendto(question[:2] + _NO_SUCH_NAME + question[4:], client)


if __name__ == "__main__":
    main()
