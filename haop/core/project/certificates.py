"""The cluster's own certificate authority, and the certificates of its nodes (X.509, ECDSA P-256).

They pass OpenSSL's strict verification (`-x509_strict`), which Python uses by default. Certificates of older haop
versions do not pass it. They are signed again with the same keys, so a client that trusts the old ones trusts the new.
"""

import ipaddress
import secrets
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from haop.errors import HaopError
from haop.system import state_file

# A long validity: an expired CA must not stop a cluster. It signs only the nodes of this cluster.
_VALIDITY = timedelta(days=3650)
_RENEW_BEFORE = timedelta(days=365)  # before they expire


def authority(folder: Path, cluster: str) -> Path:
    """Create or renew the certificate authority in `folder` as needed, and return the path of its certificate.

    `ca.key` has mode 0600 and never leaves the folder. If it is missing, the certificate is not changed.
    """
    path, key_path = folder / "ca.crt", folder / "ca.key"
    if path.exists():
        old = _read_certificate(path)
        if not _is_current(old) and key_path.exists():
            _write_certificate(path, _sign_authority(old.subject, _read_key(key_path)))
        return path
    state_file.make_folder(folder)
    key = _create_key(key_path)
    _write_certificate(path, _sign_authority(_distinguished_name(f"haop cluster {cluster}"), key))
    return path


def issue(folder: Path, node: str, address: str | None = None, names: Sequence[str] = ()) -> tuple[str, str]:
    """Return a node's certificate and private key as PEM, after creating or renewing them as needed.

    They are valid for the node's name, its name on the replication network of a Compose stack, localhost and 127.0.0.1.
    With an address, they are also valid for it, and for client authentication. `names` are the endpoint's host names.

    Raises:
        HaopError: the node has no certificate, and the authority's key is missing.
    """
    path, key_path = folder / f"{node}.crt", folder / f"{node}.key"
    issuer, exists = _read_certificate(folder / "ca.crt"), path.exists() and key_path.exists()
    if not (
        exists
        and _is_current(_read_certificate(path), issuer)
        and _covers_addresses(_read_certificate(path), [*filter(None, [address]), *names])
    ):
        if (folder / "ca.key").exists():
            key = _read_key(key_path) if exists else _create_key(key_path)
            _write_certificate(
                path,
                _sign_node_certificate(node, key, issuer, _read_key(folder / "ca.key"), address=address, names=names),
            )
        elif not exists:
            hint = "restore .haop/tls from your backup, or from the folder that this project was copied from"
            raise HaopError(f"no certificate for {node}: {folder / 'ca.key'} is missing", hint=hint)
    return path.read_text(encoding="utf-8"), key_path.read_text(encoding="utf-8")


def issue_client(folder: Path, client: str) -> None:
    """Write the certificate and key of a client, if they are missing. It names no address, so it is valid from any."""
    path, key_path, issuer = folder / f"{client}.crt", folder / f"{client}.key", _read_certificate(folder / "ca.crt")
    if (folder / "ca.key").exists() and not (
        path.exists() and key_path.exists() and _is_current(_read_certificate(path), issuer)
    ):
        issuer_key = _read_key(folder / "ca.key")
        builder = (
            _builder(_distinguished_name(client), issuer.subject, _create_key(key_path), issuer_key)
            .add_extension(_key_usage(is_authority=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
        )
        _write_certificate(path, builder.sign(issuer_key, hashes.SHA256()))


def ensure_self_signed(folder: Path, name: str) -> str:
    """Return a self-signed certificate for a peer to pin, as PEM; create it and its key if it is missing."""
    path = folder / f"{name}.crt"
    if not path.exists():
        key, subject = _create_key(folder / f"{name}.key"), _distinguished_name(f"haop {secrets.token_hex(8)}")
        usages = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        _write_certificate(
            path, _builder(subject, subject, key, key).add_extension(usages, critical=False).sign(key, hashes.SHA256())
        )
    return path.read_text(encoding="utf-8")


def expiry_year(authority_pem: str) -> str:
    """Return the year in which the authority's certificate expires.

    In the environment of a service that reads it only at its start, a renewal makes that service outdated. Each
    operator renews a copy of their own, so the certificates themselves may differ.
    """
    return str(x509.load_pem_x509_certificate(authority_pem.encode()).not_valid_after_utc.year)


def _is_current(certificate: x509.Certificate, issuer: x509.Certificate | None = None) -> bool:
    """Return whether a certificate has this module's extensions, is signed by the issuer, and does not expire soon."""
    key_identifier = x509.AuthorityKeyIdentifier if issuer else x509.SubjectKeyIdentifier
    try:
        certificate.extensions.get_extension_for_class(x509.KeyUsage)
        certificate.extensions.get_extension_for_class(key_identifier)
        certificate.verify_directly_issued_by(issuer or certificate)
    except x509.ExtensionNotFound, ValueError, TypeError, InvalidSignature:
        return False
    return certificate.not_valid_after_utc > datetime.now(UTC) + _RENEW_BEFORE


def _covers_addresses(certificate: x509.Certificate, addresses: Sequence[str]) -> bool:
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return all(_alt_name(address) in names for address in addresses)


def _alt_name(address: str) -> x509.GeneralName:
    """Convert an IP address or a host name to a subject alternative name."""
    try:
        return x509.IPAddress(ipaddress.ip_address(address))
    except ValueError:
        return x509.DNSName(address)


def _sign_authority(name: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
    builder = (
        _builder(name, name, key, key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(is_authority=True), critical=True)
    )
    return builder.sign(key, hashes.SHA256())


def _sign_node_certificate(
    node: str,
    key: ec.EllipticCurvePrivateKey,
    issuer: x509.Certificate,
    issuer_key: ec.EllipticCurvePrivateKey,
    *,
    address: str | None,
    names: Sequence[str],
) -> x509.Certificate:
    alt_names = dict.fromkeys([node, f"{node}.replication", "localhost", "127.0.0.1", *filter(None, [address]), *names])
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, *([ExtendedKeyUsageOID.CLIENT_AUTH] if address else [])]
    builder = (
        _builder(_distinguished_name(node), issuer.subject, key, issuer_key)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(is_authority=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.SubjectAlternativeName(map(_alt_name, alt_names)), critical=False)
    )
    return builder.sign(issuer_key, hashes.SHA256())


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, issuer_key: ec.EllipticCurvePrivateKey
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    issuer_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + _VALIDITY)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(issuer_key_id, critical=False)
    )


def _key_usage(*, is_authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _distinguished_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _read_certificate(path: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate(path.read_bytes())


def _read_key(path: Path) -> ec.EllipticCurvePrivateKey:
    key = serialization.load_pem_private_key(path.read_bytes(), password=None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return key


def _create_key(path: Path) -> ec.EllipticCurvePrivateKey:
    key = ec.generate_private_key(ec.SECP256R1())
    state_file.replace(
        path,
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
        mode=0o600,
    )
    return key


def _write_certificate(path: Path, certificate: x509.Certificate) -> None:
    """Write a certificate atomically, because a certificate that exists is used without further checks."""
    state_file.replace(path, certificate.public_bytes(serialization.Encoding.PEM).decode())
