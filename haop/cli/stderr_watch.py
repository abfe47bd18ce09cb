"""Looks for a text in what child processes write to standard error, and passes all of it on."""

import os
import re
import select
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

_OVERLAP = 200  # a text may arrive in two reads


@contextmanager
def watch_stderr(pattern: re.Pattern[bytes]) -> Iterator[threading.Event]:
    """Yields an event that is set, after the block, if the pattern was written.

    Standard output takes the same way if it leads to the same file or pipe, so that both keep their order.
    """
    seen, ended = threading.Event(), threading.Event()
    descriptors = (1, 2) if os.path.sameopenfile(1, 2) and not os.isatty(1) else (2,)
    original, (source, sink) = os.dup(2), os.pipe()
    copying = threading.Thread(target=_copy, args=(source, original, pattern, seen, ended), daemon=True)
    copying.start()
    for descriptor in descriptors:
        os.dup2(sink, descriptor)
    os.close(sink)
    try:
        yield seen
    finally:
        for descriptor in descriptors:
            os.dup2(original, descriptor)
        ended.set()
        copying.join()
        os.close(original)


def _copy(source: int, target: int, pattern: re.Pattern[bytes], seen: threading.Event, ended: threading.Event) -> None:
    """If the reader of the target is gone, the pipe is closed: the writer notices that as it would without haop."""
    recent = b""
    with suppress(OSError), os.fdopen(source, "rb", buffering=0) as pipe:
        while True:
            was_ended = ended.is_set()
            if not select.select([pipe], [], [], 0.1)[0]:
                if was_ended:  # a process in the background keeps the pipe open
                    return
                continue
            if not (data := pipe.read(2**16)):
                return
            recent = recent[-_OVERLAP:] + data
            if pattern.search(recent):
                seen.set()
            while data:
                data = data[os.write(target, data) :]
