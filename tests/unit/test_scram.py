"""haop's SCRAM verifiers, compared with those that libpq computes for the same passwords."""

import psycopg
import pytest

from haop.clients.postgres.roles import is_verifier, password_matches, verifier


@pytest.fixture(scope="module")
def libpq() -> psycopg.pq.abc.PGconn:
    return psycopg.pq.PGconn.connect_start(b"host=/nonexistent")


@pytest.mark.parametrize(
    "password",
    ["plain", "@/%+ &=?#", "sch\u00f6n", "\u2168", "soft\u00adhyphen", "wide\u3000space", "zero\u200bwidth", "\u00ad",
     "bell\u0007\u00e9", "\u0627\u0031", "\u0627a\u0627", "\u0627\u0628", "\U0001f600\u2168", "private\ue000\u2168"],
)  # fmt: skip
def test_saslprep_matches_libpq(libpq: psycopg.pq.abc.PGconn, password: str) -> None:
    theirs = libpq.encrypt_password(password.encode(), b"shop", b"scram-sha-256").decode()
    assert is_verifier(theirs)
    assert password_matches(theirs, "shop", password)
    assert not password_matches(theirs, "shop", f"{password}x")
    assert password_matches(verifier(password), "shop", password)
