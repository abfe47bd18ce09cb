"""Joins two connections."""

import asyncio
from contextlib import suppress

CHUNK = 2**18


async def relay(*directions: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> None:
    """Copy in both directions, until one ends. What was read before is still delivered."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while chunk := await reader.read(CHUNK):
                writer.write(chunk)
                await writer.drain()

    copies = [asyncio.create_task(copy(*each)) for each in directions]
    await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
    for task, (_, writer) in zip(copies, directions, strict=True):
        task.cancel()
        writer.close()
