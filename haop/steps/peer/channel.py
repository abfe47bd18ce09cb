"""TLS between the two machines: each admits one certificate. A connection begins with a line of JSON."""

import json
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from haop.core.state import mirror
from haop.core.state.records import pairing
from haop.core.state.records.pairing import LINK_CERTIFICATE, LINK_FOLDER, LINK_KEY
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.service import Endpoint
from haop.system import state_file

CONNECT_SECONDS = 5.0
LONGEST_LINE = 2**24


def own_certificate(records: Path) -> str:
    """Return this machine's certificate; it is created if it is missing."""
    from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms, and memory of the link

    state_file.make_folder(folder := LINK_FOLDER.path(records), mode=0o700)
    certificate = certificates.ensure_self_signed(folder, LINK_CERTIFICATE.path(records).stem)
    mirror.copy_or_warn(folder)
    return certificate


def tls_context(records: Path, peer_certificate: str, *, is_server: bool) -> ssl.SSLContext:
    """Return a TLS context that presents this machine's certificate, and accepts only the peer's.

    The peer's certificate is no authority, so no other certificate passes.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version, context.check_hostname = ssl.TLSVersion.TLSv1_3, False
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=peer_certificate)
    context.load_cert_chain(LINK_CERTIFICATE.path(records), LINK_KEY.path(records))
    if is_server:
        context.num_tickets = 0
    return context


def ask(records: Path, peer: Endpoint | None, request: Mapping[str, Any], seconds: float = CONNECT_SECONDS) -> Any:
    """Send a request over TLS to the service `link` on the paired machine, and return the answer.

    Raises:
        ConnectionFailed: there is no answer within so many seconds.
        Refused: with its reason.
    """
    with session(records, peer, request, seconds) as (_, answer):
        return answer


@contextmanager
def session(
    records: Path, peer: Endpoint | None, request: Mapping[str, Any], seconds: float
) -> Iterator[tuple[ssl.SSLSocket, Any]]:
    """Send a request to the other machine's link, and yield the open connection and the answer.

    Raises the errors of `ask`.
    """
    paired = pairing.read(records)
    if not (paired and paired.peer_certificate):
        raise ConnectionFailed("the pairing has ended")
    if not peer:
        raise ConnectionFailed("haop.toml has no peer under [follow]")
    try:
        context = tls_context(records, paired.peer_certificate, is_server=False)
        with (
            socket.create_connection((peer.host, peer.port), CONNECT_SECONDS) as plain,
            context.wrap_socket(plain) as link,
        ):
            link.settimeout(seconds)
            link.sendall(encode_line(request))
            with link.makefile("rb") as answer:
                yield link, parse_answer(answer.readline(LONGEST_LINE))
    except OSError as error:
        raise ConnectionFailed(f"{peer}: {describe_error(error)}") from error


def encode_line(document: Mapping[str, Any]) -> bytes:
    """Encode a message as a line of JSON."""
    return json.dumps(document).encode() + b"\n"


def refusal(error: HaopError) -> dict[str, Any]:
    """Return the answer that reports an error to the other machine."""
    return {"error": error.message, "hint": error.hint}


def parse_answer(answer: bytes) -> Any:
    """Decode an answer of the other machine.

    Raises `Refused` for a `refusal`, and `OSError` for a line that is cut short.
    """
    if not answer.endswith(b"\n"):
        raise ConnectionResetError("it closed the connection")
    if "error" in (document := json.loads(answer)):
        raise Refused(document["error"], hint=document["hint"])
    return document


def describe_error(error: OSError) -> str:
    """Describe a connection error for the operator."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, ssl.SSLCertVerificationError) or "ALERT" in str(getattr(error, "reason", "")):
        return "it has another follower or source"
    return "it closed the connection" if isinstance(error, ssl.SSLError) else (error.strerror or str(error)).lower()
