"""How haop behaves on a terminal: verbosity, encoding, signals, and how an error is printed."""

import codecs
import errno
import io
import logging
import os
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from haop.cli import json_output
from haop.errors import HaopError
from haop.model.text import escape_controls

if TYPE_CHECKING:
    import typer

# Hints for file system errors, which are not bugs in haop.
_DISK_HINTS = {
    errno.ENOSPC: "make room on the disk, then run the command again: it continues where it stopped",
    errno.EDQUOT: "make room within the quota, then run the command again: it continues where it stopped",
    errno.EROFS: "the file system is mounted read-only",
    errno.EACCES: "run haop as the owner of the project",
    errno.EPERM: "run haop as the owner of the project",
    errno.EIO: "check the disk: dmesg",
}
# ASCII replacements for terminals that lack these characters; one for one, so that tables stay aligned.
_ASCII = str.maketrans("·–—…→←↑↓✓✗─│├└▁▂▃▄▅▆▇█", ".--.><^v+x-||`_.:-=+*#")
_TERMINALS = tuple(stream for stream in (0, 1, 2) if os.isatty(stream))


def set_verbosity(ctx: typer.Context, *, quiet: bool, verbose: bool) -> None:
    """Make the command print only results and errors, or log every action as well."""
    if quiet:
        from haop.cli.output.console import ERR

        ERR.quiet = True
        ctx.call_on_close(lambda: setattr(ERR, "quiet", False))
    if verbose:
        log, handler = logging.getLogger("haop"), _StandardErrorHandler()
        handler.setFormatter(logging.Formatter("%(asctime)s.%(msecs)03d %(message)s", "%H:%M:%S"))
        log.addHandler(handler)
        log.setLevel(logging.DEBUG)
        ctx.call_on_close(lambda: log.removeHandler(handler))
        ctx.call_on_close(lambda: log.setLevel(logging.NOTSET))


def show_warnings() -> None:
    """Print the log's warnings, also with --quiet, unless the process has a log of its own, as with --verbose."""
    handler = _StandardErrorHandler(logging.WARNING)
    handler.setFormatter(logging.Formatter("warning: %(message)s"))
    logging.lastResort = handler


def escape_unencodable() -> None:
    """Replace characters that the terminal's encoding lacks, instead of failing on them."""
    codecs.register_error("haop", _replace_unencodable)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # a service manager may have closed it: then it is None
            stream.reconfigure(errors="haop")


def clear_libpq_environment() -> None:
    """Remove libpq's variables, such as PGSERVICE and PGOPTIONS: they would change haop's own connections."""
    for name in [name for name in os.environ if name.startswith("PG") and not name.startswith("PG_")]:
        del os.environ[name]


def handle_signals() -> None:
    """Handle SIGTERM and SIGHUP like Ctrl-C: connections are closed, and the faults of a drill are undone."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # nohup ignores SIGHUP on purpose
            signal.signal(number, _interrupt)


def report_error(error: HaopError | OSError) -> int | None:
    """Print an error and its hint; returns the exit code. None: it is a bug, and nothing was printed."""
    if isinstance(error, HaopError):
        message, hint, code = error.message, error.hint, error.exit_code
    elif _is_closed_terminal(error):
        return 130
    elif error.errno in _DISK_HINTS:
        where = f" ({error.filename})" if error.filename else ""
        message, hint, code = f"{error.strerror}{where}", _DISK_HINTS[error.errno], 1
    else:
        return None
    hint = "\n".join(filter(None, (hint, *_notes(error)))) or None
    # Without rich: an error must be printed when nothing else works.
    sys.stderr.write(f"error: {_indent(message)}\n" + (f"hint:  {_indent(hint)}\n" if hint else ""))
    json_output.print_error(message, hint, code)
    return code


def _notes(error: BaseException | None) -> list[str]:
    """Return the notes of an error, or else of its cause: what has become of a database that the command stopped."""
    return (getattr(error, "__notes__", None) or _notes(error.__cause__)) if error else []


def _interrupt(number: int, _frame: Any) -> None:
    # Only once: a shell or systemd may send both signals, and the second must not interrupt the cleanup.
    for each in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(each, _ignore)
    if number == signal.SIGHUP:  # the cleanup may still print, and the terminal is gone
        _discard_output()
    raise KeyboardInterrupt


def _indent(text: str) -> str:
    """Indent continued lines, so that a name with a newline in it cannot imitate a line of haop's."""
    return escape_controls(text).replace("\n", "\n  ")


def _is_closed_terminal(error: OSError) -> bool:
    """Return whether the error is a write to a closed terminal, which can fail before SIGHUP arrives.

    From then on output is discarded. A failing disk raises the same error number; then every terminal is still open.
    """
    if error.errno != errno.EIO or all(map(os.isatty, _TERMINALS)):
        return False
    for each in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(each, _ignore)
    _discard_output()
    return True


def _discard_output() -> None:
    null = os.open(os.devnull, os.O_RDWR)
    for stream in _TERMINALS:
        os.dup2(null, stream)


def _ignore(_number: int, _frame: Any) -> None:
    """Ignore a signal.

    The process is already exiting. Unlike SIG_IGN, a handler is not inherited by the programs that clean up.
    """


def _replace_unencodable(error: UnicodeError) -> tuple[str, int]:
    r"""Return the replacement of unencodable text and the position after it, for `codecs`.

    >>> _replace_unencodable(UnicodeEncodeError("ascii", "db1 → db2 é", 4, 5, ""))
    ('>', 5)
    >>> _replace_unencodable(UnicodeEncodeError("ascii", "db1 → db2 é", 10, 11, ""))
    ('\\xe9', 11)
    """
    assert isinstance(error, UnicodeEncodeError)
    text = error.object[error.start : error.end].translate(_ASCII)
    return text.encode("ascii", "backslashreplace").decode("ascii"), error.end


class _StandardErrorHandler(logging.Handler):
    """Writes to the current standard error: rich replaces it while it draws."""

    def emit(self, record: logging.LogRecord) -> None:
        with suppress(OSError):  # output to a full disk or a closed pipe must not stop the command
            if sys.stderr:  # a service manager may have closed it
                sys.stderr.write(_indent(self.format(record)) + "\n")
