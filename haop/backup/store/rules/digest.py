"""The digest in the names and reports of the store."""

try:
    # hashlib loads OpenSSL, which takes a seventh of the idle service's memory. The module random avoids it likewise.
    from _sha2 import sha256  # type: ignore[import-not-found]
except ImportError:  # Python was built without its own hashes.
    from hashlib import sha256


def short_digest(content: bytes) -> str:
    """Return the first 16 digits of the SHA-256.

    >>> short_digest(b"abc")
    'ba7816bf8f01cfea'
    """
    return str(sha256(content).hexdigest())[:16]
