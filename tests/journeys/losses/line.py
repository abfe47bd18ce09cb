"""The network between the hosts and the store: a TCP relay that can be slow or down."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

_SLOW_BYTES_PER_SECOND = 30_000
_CHUNK_BYTES = 16_384


class Line:
    """Listens on `address`, and leads to a port on loopback. `is_slow` limits only uploads."""

    def __init__(self, address: str, store_port: int) -> None:
        self.is_slow = self.is_down = False
        self.slow_bytes_per_second = _SLOW_BYTES_PER_SECOND
        self.uploaded_bytes = 0
        self._store_port = store_port
        self._listener = socket.create_server((address, 0))
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _CHUNK_BYTES)  # or it would take a whole upload
        self._connections: set[socket.socket] = set()
        self.address = f"{address}:{self._listener.getsockname()[1]}"

    @contextmanager
    def running(self) -> Iterator[Line]:
        threading.Thread(target=self._accept, daemon=True).start()
        with self._listener:
            try:
                yield self
            finally:
                _shut_down(self._listener)
                self.drop_connections()

    def drop_connections(self) -> None:
        _shut_down(*self._connections)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=(self._listener.accept()[0],), daemon=True).start()

    def _relay(self, client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection(("127.0.0.1", self._store_port)) as store:
            if self.is_down:
                return
            for each in (client, store):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._connections |= {client, store}
            answers = threading.Thread(target=self._copy, args=(store, client), kwargs={"is_upload": False})
            answers.start()
            self._copy(client, store, is_upload=True)
            answers.join()
            self._connections -= {client, store}

    def _copy(self, source: socket.socket, target: socket.socket, *, is_upload: bool) -> None:
        with suppress(OSError):
            while chunk := source.recv(_CHUNK_BYTES):
                if is_upload:
                    self.uploaded_bytes += len(chunk)
                    time.sleep(self.is_slow * len(chunk) / self.slow_bytes_per_second)
                target.sendall(chunk)
        _shut_down(source, target)


def _shut_down(*sockets: socket.socket) -> None:
    for each in sockets:
        with suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)
