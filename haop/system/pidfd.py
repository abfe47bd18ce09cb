"""Linux's pidfds: a descriptor that names one process, also after its ID has been reused, and is readable at its exit.

These are the system calls themselves: a Python that was built for old kernels, as conda's is, lacks `os.pidfd_open`.
"""

import ctypes
import os
import signal
import sys

_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # the same on x86, Arm, POWER, RISC-V and s390
_LIBC = ctypes.PyDLL(None, use_errno=True)  # keeps the GIL: the calls do not block, and a fence must not wait for it


def open_process(pid: int) -> int:
    """Open a pidfd; the caller closes it.

    Raises:
        ProcessLookupError: there is no such process.
    """
    return _call(_PIDFD_OPEN, pid, 0)


def kill(descriptor: int) -> None:
    """Send SIGKILL to the process of a pidfd.

    Raises:
        ProcessLookupError: the process has exited.
        PermissionError: it belongs to another user.
    """
    _call(_PIDFD_SEND_SIGNAL, descriptor, signal.SIGKILL, 0, 0)


def _call(*arguments: int) -> int:
    result: int = _LIBC.syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(number := ctypes.get_errno(), os.strerror(number))
    return result


def _is_available() -> bool:
    if sys.platform != "linux":
        return False
    try:
        os.close(open_process(os.getpid()))
    except OSError:  # a kernel before 5.3, or a seccomp filter
        return False
    return True


AVAILABLE = _is_available()
