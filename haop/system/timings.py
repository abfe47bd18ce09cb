"""One value shortens the waits that are policy: back-off, settling, warm-up, monitoring.

It exists for tests, and is in the environment so that the guard's process has it, too. Time limits and the detection
of failures never pass through here: shortened, they would make a busy machine fail over.
"""

import os

TIME_SCALE = "HAOP_TIME_SCALE"


def scaled(seconds: float) -> float:
    """So many seconds, times `HAOP_TIME_SCALE` if that is a number above 0 and below 1."""
    try:
        factor = float(os.environ.get(TIME_SCALE, "1"))
    except ValueError:
        return seconds
    return seconds * factor if 0 < factor < 1 else seconds
