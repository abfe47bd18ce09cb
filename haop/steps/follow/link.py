"""The service `link`: templates/follow/link.sh.j2 calls `main`.

It has three ports. The published one takes requests of the other machine, and passes its node's sessions to the
primary. On a follower the second one takes these sessions. The third one tells a node in which role it may start.
"""

import asyncio
import json
import logging
import os
import struct
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing, Stage
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.config.endpoint import EVERY_ADDRESS, LOOPBACK
from haop.model.config.sidecar import LINK_ADDRESS
from haop.model.hint import Hint, only_up
from haop.model.service import Endpoint
from haop.steps.file_sync import protocol
from haop.steps.file_sync.records import SYNC_SOCKET
from haop.steps.follow import servers
from haop.steps.follow.exchange import INTERVAL_SECONDS, Exchange
from haop.steps.follow.records import FOLLOWER_HOLD, GUARD_SOCKET, IMAGE_SOCKET
from haop.steps.peer import channel
from haop.steps.peer.relay import CHUNK, relay
from haop.steps.peer.settings import PORT, RECORDS
from haop.system.tolerance import tolerated

_LOG = logging.getLogger("haop.follow")
_ROLE_PORT = 5433

type _Reader = asyncio.StreamReader
type _Writer = asyncio.StreamWriter


class Link:
    def __init__(self, records: Path, secrets: Path, peer: Endpoint | None, first: Pairing) -> None:
        self._records, self._peer, self._certificate = records, peer, first.peer_certificate
        self._exchange = Exchange(records, secrets, peer, first)

    async def run(self) -> None:
        """Serve the link's ports until the peer's certificate changes or is removed.

        The process must end then, with its sessions.
        """
        async with AsyncExitStack() as opened, asyncio.TaskGroup() as tasks:
            listeners = [asyncio.start_server(self._tell_role, EVERY_ADDRESS, _ROLE_PORT)]
            if self._certificate:
                tls = channel.tls_context(self._records, self._certificate, is_server=True)
                listeners += [
                    asyncio.start_server(self._relay_to_source, EVERY_ADDRESS, LINK_ADDRESS.port),
                    asyncio.start_server(
                        self._serve,
                        EVERY_ADDRESS,
                        PORT,
                        ssl=tls,
                        ssl_handshake_timeout=10,
                        limit=channel.LONGEST_LINE,
                    ),
                ]
            for listener in listeners:
                opened.callback((await listener).close)
            turns = tasks.create_task(self._take_turns())
            while (found := pairing.read(self._records)) and found.peer_certificate == self._certificate:
                await asyncio.to_thread(self._exchange.publish)
                await asyncio.sleep(INTERVAL_SECONDS)
            turns.cancel()

    async def _take_turns(self) -> None:
        while True:
            with suppress(Refused):  # the pairing has ended
                await asyncio.to_thread(self._exchange.take_turn)
            await asyncio.sleep(INTERVAL_SECONDS)

    async def _tell_role(self, reader: _Reader, writer: _Writer) -> None:
        """Tell a node its role, as a login error in PostgreSQL's protocol: the nodes' image may have only psql."""
        with closing(writer), suppress(OSError), tolerated("a node was not given its role"):
            await asyncio.wait_for(reader.read(CHUNK), channel.CONNECT_SECONDS)
            fields = f"SFATAL\0C08004\0Mhaop: role {self._exchange.role}\0\0".encode()
            writer.write(b"E" + struct.pack("!I", len(fields) + 4) + fields)
            await writer.drain()

    async def _relay_to_source(self, reader: _Reader, writer: _Writer) -> None:
        with closing(writer), suppress(OSError), tolerated("a session was not passed to the source"):
            if not self._peer or self._exchange.own().stage is not Stage.FOLLOWER:
                return
            tls = channel.tls_context(self._records, self._certificate, is_server=False)
            connecting = asyncio.open_connection(self._peer.host, self._peer.port, ssl=tls, limit=CHUNK)
            far_reader, far_writer = await asyncio.wait_for(connecting, channel.CONNECT_SECONDS)
            far_writer.write(channel.encode_line({"ask": "postgres"}))
            await relay((reader, far_writer), (far_reader, writer))

    async def _serve(self, reader: _Reader, writer: _Writer) -> None:
        with closing(writer), suppress(OSError, ValueError, KeyError):
            request = json.loads(await asyncio.wait_for(reader.readline(), 2 * channel.CONNECT_SECONDS))
            try:
                streams: dict[str, Callable[[_Reader, _Writer], Awaitable[None]]] = {
                    "postgres": self._relay_to_primary,
                    "files": partial(_relay_to_guard, SYNC_SOCKET.path(self._records)),
                    "images": partial(_relay_to_guard, IMAGE_SOCKET.path(self._records)),
                    "rsync": _relay_to_rsync,
                }
                if stream := streams.get(request["ask"]):
                    await stream(reader, writer)
                    return
                answer = await self._answer(request)
            except HaopError as error:
                answer = channel.refusal(error)
            writer.write(channel.encode_line(answer))
            await writer.drain()

    async def _relay_to_primary(self, reader: _Reader, writer: _Writer) -> None:
        with suppress(FileNotFoundError):
            if FOLLOWER_HOLD.path(self._records).stat().st_mtime > time.time():
                return
        paired = self._exchange.own()
        if (
            paired.stage is Stage.SOURCE
            and not paired.is_ended
            and (node := await asyncio.to_thread(self._exchange.observe))
        ):
            address = servers.address(node.name)
            near_reader, near_writer = await asyncio.open_connection(address.host, address.port, limit=CHUNK)
            await relay((reader, near_writer), (near_reader, writer))

    async def _answer(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        match request["ask"]:
            case "hello":
                return {}
            case "exchange":
                return await asyncio.to_thread(self._exchange.answer, request)
            case "concede":
                answer = await asyncio.to_thread(self._concede, int(request["term"]))
                with tolerated("the state directory's mirror lacks the new term", HaopError, TimeoutError):
                    await asyncio.wait_for(self._ask_guard({"ask": "keep"}), INTERVAL_SECONDS)
                return answer
            case "services" | "stop-application" | "keep-application-stopped" | "release-application":
                return dict(await self._ask_guard(request))
            case "check" | "prepare" | "yield":
                if request.get("must_follow"):
                    await asyncio.to_thread(self._require_route_back)
                return dict(await self._ask_guard(request))
        raise Refused(
            "the two machines have different versions of haop", hint=Hint("install the same one; then: haop up", "up")
        )

    def _concede(self, term: int) -> Mapping[str, Any]:
        """Raise a follower's term to `term`, and answer with this machine's stage.

        The other cluster takes back the writes that it has yielded: a promotion that has begun here must fail.
        """

        def conceded(paired: Pairing) -> Pairing:
            return replace(paired, term=max(paired.term, term)) if paired.stage is Stage.FOLLOWER else paired

        return {"stage": pairing.update(self._records, conceded).stage}

    def _require_route_back(self) -> None:
        try:
            channel.ask(self._records, self._peer, {"ask": "hello"})
        except ConnectionFailed as error:
            raise Refused(
                f"it cannot reach this machine, so it could not follow it ({error.message})",
                hint=Hint(
                    "open or forward the port under [follow] here; there, set peer under [follow], then: haop up", "up"
                ),
            ) from error

    async def _ask_guard(self, request: Mapping[str, Any]) -> Any:
        """Pass a request to this machine's guard, and return the answer.

        Only the guard can stop and fence nodes: this container is open to the network.
        """
        try:
            reader, writer = await asyncio.open_unix_connection(GUARD_SOCKET.path(self._records))
            with closing(writer):
                writer.write(channel.encode_line(request))
                return channel.parse_answer(await reader.readline())
        except OSError as error:
            raise Refused("its guard does not answer", hint=only_up("there")) from error


async def _relay_to_guard(socket: Path, reader: _Reader, writer: _Writer) -> None:
    """Relay a request for files or images to the guard. This container has neither those nor Docker's socket."""
    try:
        near_reader, near_writer = await asyncio.open_unix_connection(socket, limit=CHUNK)
    except OSError as error:
        raise Refused("the source's guard does not answer", hint=only_up("there")) from error
    await relay((reader, near_writer), (near_reader, writer))


async def _relay_to_rsync(reader: _Reader, writer: _Writer) -> None:
    """Relay a connection to the source's rsync daemon.

    The daemon has just been started, and may not listen yet.
    """
    async with asyncio.timeout(protocol.SILENT_SECONDS):
        while True:
            with suppress(ConnectionRefusedError):
                near_reader, near_writer = await asyncio.open_connection(LOOPBACK, protocol.DAEMON_PORT, limit=CHUNK)
                break
            await asyncio.sleep(0.02)
    await relay((reader, near_writer), (near_reader, writer))


def main() -> None:
    """Run the service that connects the two machines, after waiting for a readable pairing record."""
    form = "%(asctime)s.%(msecs)03d UTC [%(process)d] %(levelname)s:  haop: %(message)s"
    logging.basicConfig(format=form, datefmt="%Y-%m-%d %H:%M:%S")
    _LOG.setLevel(logging.INFO)
    records, (host, _, port) = Path(RECORDS), os.environ["HAOP_PEER"].partition(":")
    while not pairing.stage_of(records):
        time.sleep(INTERVAL_SECONDS)  # a finding says that the record is missing or damaged
    first = pairing.read(records)
    assert first
    asyncio.run(Link(records, Path("/run/secrets"), Endpoint(host, int(port)) if host else None, first).run())
