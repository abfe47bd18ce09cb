"""A network between the clients of a drill and the servers, which can become slow, or silent.

It is a proxy on loopback. The servers, the guard and the application do not use it.
"""

import asyncio
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial

from haop.model.service import Endpoint

_HOST = "127.0.0.1"
_RETRANSMITTED_SECONDS = 0.2  # TCP sends a lost packet again after this time at the earliest
_LARGEST_PACKET = 2**16


class Network:
    """Passes on what clients and servers send, while `running()` is open."""

    def __init__(self, servers: Mapping[str, Endpoint]) -> None:
        self.nodes: dict[str, Endpoint] = {}  # where clients find the servers while it runs
        self.delay_seconds = 0.0  # of each packet
        self.drop_every = 0  # one packet of so many; 0: none
        self.silent = ""  # the node that no packet reaches or leaves
        self.held_back = 0  # how many packets were late
        self._servers = servers
        self._opened: list[asyncio.Server] = []
        self._passed = 0

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run while the context is open."""
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            asyncio.run_coroutine_threadsafe(self._open(), loop).result()
            yield
        finally:
            asyncio.run_coroutine_threadsafe(self._close(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()

    async def _open(self) -> None:
        for name, server in self._servers.items():
            opened = await asyncio.start_server(partial(self._connect, name, server), _HOST, 0)
            self._opened.append(opened)
            self.nodes[name] = Endpoint(_HOST, opened.sockets[0].getsockname()[1])

    async def _close(self) -> None:
        for opened in self._opened:
            opened.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _connect(
        self, name: str, server: Endpoint, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Both directions of a connection, until one side ends it or is gone."""
        opened = [writer]
        with suppress(OSError, asyncio.CancelledError):  # asyncio would print that it was cancelled
            answers, requests = await asyncio.open_connection(server.host, server.port)
            opened.append(requests)
            await asyncio.gather(self._pass_on(name, reader, requests), self._pass_on(name, answers, writer))
        for each in opened:
            each.close()

    async def _pass_on(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while packet := await reader.read(_LARGEST_PACKET):
            self._passed += 1
            lost = self.drop_every and self._passed % self.drop_every == 0
            if seconds := self.delay_seconds + (_RETRANSMITTED_SECONDS if lost else 0):
                self.held_back += 1
                await asyncio.sleep(seconds)
            while self.silent == name:
                self.held_back += 1
                await asyncio.sleep(_RETRANSMITTED_SECONDS / 4)
            writer.write(packet)
            await writer.drain()
        writer.close()
