"""Leads rsync on the follower to the source's daemon, through the source's link."""

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from itertools import repeat
from pathlib import Path
from threading import Thread

from haop.core.state.record import converted
from haop.errors import ConnectionFailed
from haop.model.config.endpoint import LOOPBACK
from haop.model.service import Endpoint
from haop.steps.file_sync.protocol import HEARTBEAT_SECONDS, SILENT_SECONDS, SourceDaemon
from haop.steps.peer import channel
from haop.steps.peer.relay import CHUNK, relay
from haop.system.waiting import repeat_in_background


def start(peer: Endpoint, tls: ssl.SSLContext) -> str:
    """Forward a local port to the source's rsync daemon until the process ends, and return the URL for rsync."""

    async def to_source(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):  # rsync reports it
            connecting = asyncio.open_connection(peer.host, peer.port, ssl=tls, limit=CHUNK)
            far_reader, far_writer = await asyncio.wait_for(connecting, SILENT_SECONDS)
            far_writer.write(channel.encode_line({"ask": "rsync"}))
            await relay((reader, far_writer), (far_reader, writer))

    loop = asyncio.new_event_loop()
    server = loop.run_until_complete(asyncio.start_server(to_source, LOOPBACK, 0, limit=CHUNK))
    Thread(target=loop.run_forever, name="tunnel", daemon=True).start()
    return f"rsync://{LOOPBACK}:{server.sockets[0].getsockname()[1]}"


@contextmanager
def open_source_daemon(records: Path, peer: Endpoint) -> Iterator[SourceDaemon]:
    """Have the source run its rsync daemon during the block. Raises the errors of `channel.ask`."""
    with channel.session(records, peer, {"ask": "files"}, 2 * SILENT_SECONDS) as (link, answer):

        def beat() -> None:
            with suppress(OSError):  # rsync reports it
                link.sendall(b"\n")

        try:
            source_daemon = converted(answer, SourceDaemon)
        except ValueError as error:
            raise ConnectionFailed("the two machines have different versions of haop") from error
        with repeat_in_background(beat, repeat(HEARTBEAT_SECONDS), name="beat"):
            yield source_daemon
