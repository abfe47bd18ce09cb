"""Certificates pass strict X.509 verification; those of an older haop are reissued without downtime."""

import socket
import ssl
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import certificates
from haop.errors import HaopError
from haop.model.health import Health
from tests import support
from tests.conftest import require
from tests.support import Quiet

_SSL_REQUEST = struct.pack("!ii", 8, 80877103)


def write_legacy_certificate(name: str, path: Path, issuer: str) -> None:
    """Reissue a certificate with its existing key and only the extensions that early releases wrote."""
    folder, key = path.parent, certificates._read_key(path.with_suffix(".key"))
    old = certificates._read_certificate(path)
    kept = (x509.BasicConstraints,) if name == issuer else (x509.SubjectAlternativeName,)
    builder = (
        x509.CertificateBuilder()
        .subject_name(old.subject)
        .issuer_name(old.issuer)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(old.not_valid_before_utc)
        .not_valid_after(old.not_valid_after_utc)
    )
    for kind in kept:
        found = old.extensions.get_extension_for_class(kind)
        builder = builder.add_extension(found.value, critical=found.critical)
    certificates._write_certificate(
        path, builder.sign(certificates._read_key(folder / f"{issuer}.key"), hashes.SHA256())
    )


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    """A cluster with TLS, which the newest local build may lack, and certificates as early releases wrote them."""
    major = require(15, runtime)
    with support.folder() as folder, pytest.MonkeyPatch.context() as patched:
        cluster = support.make_project(folder / "shop", runtime=runtime, postgres=major)
        tls = cluster.project.dot_haop / "tls"
        cluster.engine.services()
        write_legacy_certificate("ca", tls / "ca.crt", "ca")
        for node in cluster.project.spec.nodes:
            write_legacy_certificate(node.name, tls / f"{node.name}.crt", "ca")
        patched.setattr(certificates, "_is_current", lambda *_: True)
        with support.running(cluster):
            patched.undo()
            yield cluster


def handshake(cluster: Cluster, node: str, ca: Path, *, strict: bool) -> str:
    """Verify the server's certificate against `ca`; return the error, or an empty string on success."""
    context = ssl.create_default_context(cafile=str(ca))
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if not strict:
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    endpoint = cluster.runtime.endpoint(node)
    with socket.create_connection((endpoint.host, endpoint.port), timeout=10) as plain:
        plain.sendall(_SSL_REQUEST)
        assert plain.recv(1) == b"S"
        try:
            with context.wrap_socket(plain, server_hostname="localhost"):
                return ""
        except ssl.SSLCertVerificationError as error:
            return error.verify_message


def assert_openssl_verifies(cluster: Cluster) -> None:
    tls = cluster.project.dot_haop / "tls"
    for name in ("ca", *(node.name for node in cluster.project.spec.nodes)):
        argv = (
            "openssl",
            "verify",
            "-x509_strict",
            "-purpose",
            "any" if name == "ca" else "sslserver",
            "-CAfile",
            str(tls / "ca.crt"),
            str(tls / f"{name}.crt"),
        )
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr


def test_up_reissues_legacy_certificates_without_downtime(shop: Cluster, folder: Path) -> None:
    tls, nodes = shop.project.dot_haop / "tls", [node.name for node in shop.project.spec.nodes]
    (trusted := folder / "ca.crt").write_bytes((tls / "ca.crt").read_bytes())
    for node in nodes:
        assert handshake(shop, node, trusted, strict=True), "the certificates are of the first versions"
        assert not handshake(shop, node, trusted, strict=False)
    keys = {path.name: path.read_bytes() for path in tls.glob("*.key")}
    receiver = "SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming'"
    streams = support.sql(shop, "db2", receiver)
    assert streams
    with support.connect(shop, "db1", shop.accounts.application) as session:
        assert up(shop, Quiet()).health is Health.HEALTHY
        assert session.execute("SELECT 1").fetchone() == (1,), "open sessions survive"
    assert support.sql(shop, "db2", receiver) == streams
    for node in nodes:
        assert handshake(shop, node, tls / "ca.crt", strict=True) == ""
        assert handshake(shop, node, trusted, strict=False) == "", "the old CA certificate still works"
    assert_openssl_verifies(shop)
    assert {path.name: path.read_bytes() for path in tls.glob("*.key")} == keys
    before = {path.name: path.read_bytes() for path in tls.glob("*")}
    assert up(shop, Quiet()).health is Health.HEALTHY
    assert {path.name: path.read_bytes() for path in tls.glob("*")} == before, "once is enough"


def test_existing_certificates_work_without_ca_key(shop: Cluster, folder: Path) -> None:
    tls = shop.project.dot_haop / "tls"
    (tls / "ca.key").rename(folder / "ca.key")
    try:
        assert up(shop, Quiet()).health is Health.HEALTHY
        with pytest.raises(HaopError, match=r"no certificate for db9: .*ca\.key is missing"):
            certificates.issue(tls, "db9")
    finally:
        (folder / "ca.key").rename(tls / "ca.key")
