"""An S3 mock: moto, behind a wrapper that checks signatures (moto does not) and injects faults."""

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from moto.s3.models import FakeKey
from werkzeug.serving import make_server

KEY_ID, KEY, BUCKET = "AKIATEST", "a/secret+key", "backups"
READ_ONLY_KEY_ID = "AKIAREADER"  # with the same secret
CAP_EXCEEDED = "Cannot download file, download bandwidth or transaction (Class B) cap exceeded."  # as Backblaze says
_SKEW = timedelta(minutes=15)  # Amazon's limit
# For each list of versions moto copies the contents of all objects, and keeps the copies: gigabytes in one module.
FakeKey.__deepcopy__ = lambda self, _: self


class Store:
    """The S3 server.

    `fault` is an HTTP status to return, `clock_ahead` the clock skew; `denies_delete` refuses DELETE requests.
    `locked` also refuses overwrites, and requires checksums, like Amazon. Like Cloudflare R2, it names the version of
    an upload, but neither lists nor reads versions.
    The next `lost_answers` uploads are stored, but answered with an error.
    The deletion of an object whose name contains `fails_delete` gets a temporary error.
    `denial` returns the message with which a request, given its method and URL, is denied; or nothing.
    `on_request` is called with the method of each request, before it is answered.
    """

    def __init__(self, host: str) -> None:
        self.key = KEY
        self.fault: int | None = None
        self.clock_ahead = timedelta()
        self.denies_delete = False
        self.fails_delete = ""
        self.locked = False
        self.lost_answers = 0
        self.on_request: Callable[[str], None] = lambda _: None
        self.denial: Callable[[str, str], str] = lambda _method, _url: ""
        self.requests: list[tuple[str, str, int]] = []  # method, URL, bytes sent
        self.read_only_requests: list[tuple[str, str]] = []  # method and URL, also of the refused ones
        self.overwrites: list[str] = []  # also the refused ones
        self._written: set[str] = set()
        self._moto = DomainDispatcherApplication(create_backend_app)
        self._server = make_server(host, 0, self._answer, threaded=True)
        self.url = f"http://{host}:{self._server.server_port}"

    def _answer(self, environ: dict[str, Any], start: Callable[..., Any]) -> Iterable[bytes]:
        method, path, query = environ["REQUEST_METHOD"], environ["PATH_INFO"], environ["QUERY_STRING"]
        self.requests.append((method, environ["RAW_URI"], int(environ.get("CONTENT_LENGTH") or 0)))
        self.on_request(method)
        refusal = f"{self.fault} InternalError" if self.fault else self._refusal(environ)
        writes = path.count("/") > 1 and method == ("POST" if "uploadId" in query else "PUT")
        if (self.denies_delete or self.locked) and method == "DELETE":
            refusal = "403 AccessDenied"
        if self.fails_delete and method == "DELETE" and self.fails_delete in path:
            refusal = "503 ServiceUnavailable"
        if self.locked and method == "PUT" and "HTTP_CONTENT_MD5" not in environ:
            refusal = "400 InvalidRequest"
        if self.locked and ("versions" in query or "versionId=" in query):
            refusal = "501 NotImplemented"
        if writes and path in self._written:
            self.overwrites.append(path)
            refusal = "409 ObjectLockedByBucketPolicy" if self.locked else refusal
        if message := self.denial(method, environ["RAW_URI"]):
            refusal = "403 AccessDenied"
        if writes and not refusal:
            self._written.add(path)
            if self.lost_answers:
                self.lost_answers -= 1
                self._moto(environ, lambda *_: None)
                start("500 InternalError", [])
                return []
        if refusal:
            environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
            start(refusal, [("Content-Type", "application/xml")])
            name = refusal.partition(" ")[2]
            return [f"<Error><Code>{name}</Code><Message>{message or name}</Message></Error>".encode()]
        answer: Iterable[bytes] = self._moto(environ, start)
        return answer

    def _refusal(self, environ: dict[str, Any]) -> str | None:
        """The S3 error for an unknown key, a skewed clock or a wrong signature; None for a valid request."""
        signed = environ.get("HTTP_AUTHORIZATION", "").partition(" ")[2]
        fields = dict(part.strip().split("=", 1) for part in signed.split(",") if part)
        if not fields:
            return "403 AccessDenied"
        known, _, region, service, _ = fields["Credential"].split("/")
        if known == READ_ONLY_KEY_ID:
            self.read_only_requests.append((environ["REQUEST_METHOD"], environ["RAW_URI"]))
            if environ["REQUEST_METHOD"] not in {"GET", "HEAD"}:
                return "403 AccessDenied"
        elif known != KEY_ID:
            return "403 InvalidAccessKeyId"
        headers = {
            name: environ.get(f"HTTP_{name.upper().replace('-', '_')}", environ.get(name.upper().replace("-", "_"), ""))
            for name in fields["SignedHeaders"].split(";")
        }
        stamp = environ["HTTP_X_AMZ_DATE"]
        sent = datetime.strptime(stamp, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        if abs(datetime.now(UTC) + self.clock_ahead - sent) > _SKEW:
            return "403 RequestTimeTooSkewed"
        request = AWSRequest(method=environ["REQUEST_METHOD"], url=self.url + environ["RAW_URI"], headers=headers)
        request.context["timestamp"] = stamp
        signer = S3SigV4Auth(Credentials(KEY_ID, self.key), service, region)
        expected = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        return None if expected == fields["Signature"] else "403 SignatureDoesNotMatch"

    @property
    def bucket(self) -> Any:
        """The bucket as a boto3 resource."""
        session = boto3.Session(KEY_ID, self.key, region_name="us-east-1")
        return session.resource("s3", endpoint_url=self.url).Bucket(BUCKET)

    def contents(self, location: str) -> dict[str, bytes]:
        """Every object below `location`, a bucket and prefix as in `haop.toml`."""
        prefix = location.removeprefix(f"{BUCKET}/")
        return {each.key: each.get()["Body"].read() for each in self.bucket.objects.filter(Prefix=f"{prefix}/")}

    @contextmanager
    def running(self) -> Iterator[Store]:
        thread = threading.Thread(target=self._server.serve_forever, daemon=True)
        thread.start()
        try:
            bucket = self.bucket
            bucket.create()
            bucket.Versioning().enable()
            yield self
        finally:
            self.fault, self.clock_ahead, self.denies_delete = None, timedelta(), False
            self.locked, self.denial = False, lambda _method, _url: ""
            self.bucket.object_versions.delete()  # moto keeps objects for the lifetime of the process
            self.bucket.delete()
            self._server.shutdown()
            thread.join()
