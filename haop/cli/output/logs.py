"""The entries of `haop logs` and `haop events`."""

from collections.abc import Iterable
from dataclasses import asdict

from haop.cli.output import Document, console, show_stream
from haop.cli.output.status import NODE_COLOURS
from haop.core.operations.logs import collapse_repeats, format_event
from haop.core.project import Event
from haop.model.config.spec import ClusterSpec
from haop.model.service import LogLine
from haop.model.text import one_line


def show_logs(spec: ClusterSpec, lines: Iterable[LogLine], as_json: bool, *, follow: bool, dated: bool) -> None:
    colours = dict(zip((node.name for node in spec.nodes), NODE_COLOURS, strict=False))

    def text(entry: tuple[LogLine, int]) -> None:
        line, times = entry
        console.print_log(line, colours.get(line.node, "bold"), times, dated=dated)

    def document(entry: tuple[LogLine, int]) -> Document:
        line = entry[0]
        head = {"schema": "haop.log/1", "at": line.at.isoformat(timespec="milliseconds")}
        return {**head, "node": line.node, "level": line.level, "client": line.client, "message": line.message}

    if follow:
        console.start_following()
    show_stream(
        ((line, 1) for line in lines) if as_json or follow else collapse_repeats(lines), as_json, text, document
    )


def show_events(events: Iterable[Event], as_json: bool) -> None:
    def text(event: Event) -> None:
        when, style = event.at.astimezone().strftime("%Y-%m-%d %H:%M:%S"), "" if event.outcome == "done" else "red"
        console.print_plain((when, "dim"), (" ", ""), (one_line(format_event(event)), style))

    def document(event: Event) -> Document:
        at = event.at.isoformat(timespec="milliseconds")
        return {"schema": "haop.event/1", **asdict(event), "at": at}

    show_stream(events, as_json, text, document)
