"""Connection strings, as their drivers read them."""

import ast
import re
import shlex
from dataclasses import replace
from typing import Any
from urllib.parse import parse_qsl, unquote, unquote_plus, urlsplit

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st
from psycopg.conninfo import conninfo_to_dict

from haop.addons.connect import formats
from haop.errors import Refused
from haop.model.service import Endpoint

HOSTS = (Endpoint("db1", 5432), Endpoint("db2", 5433))


def to(password: str | None = None, *, read: bool = False, ca: str | None = "/run/secrets/ca.crt") -> formats.Target:
    return formats.Target(hosts=HOSTS, database="shop", user="owner", password=password, read=read, ca=ca)


@pytest.mark.parametrize(("form", "write", "read"), [
    ("libpq", "target_session_attrs=read-write", "target_session_attrs=prefer-standby"),
    ("go", "target_session_attrs=read-write", "target_session_attrs=prefer-standby"),
    ("sqlalchemy", "target_session_attrs=read-write", "target_session_attrs=prefer-standby"),
    ("django", '"target_session_attrs": "read-write"', '"target_session_attrs": "prefer-standby"'),
    ("jdbc", "targetServerType=primary", "targetServerType=preferSecondary"),
    ("npgsql", "Target Session Attributes=read-write", "Target Session Attributes=prefer-standby"),
    ("node", "target_session_attrs=primary", "target_session_attrs=prefer-standby"),
    ("rails", 'target_session_attrs: "read-write"', 'target_session_attrs: "prefer-standby"'),
    ("env", "PGTARGETSESSIONATTRS=read-write", "PGTARGETSESSIONATTRS=prefer-standby"),
])  # fmt: skip
def test_each_format_sets_target_role_timeout_and_tls(form: str, write: str, read: str) -> None:
    for_writes, for_reads = formats.FORMATS[form](to()), formats.FORMATS[form](to(read=True))
    assert write in for_writes
    assert read in for_reads
    assert read not in for_writes
    for text in (for_writes, for_reads):
        assert re.search(r"timeout\"?[=:] ?3\b", text, re.IGNORECASE)
        assert re.search(r"verify-?full", text, re.IGNORECASE)
        assert "db1" in text
        assert "5433" in text
    assert not re.search(r"ssl|certificate", formats.FORMATS[form](to(ca=None)), re.IGNORECASE)


def test_host_list_syntax_of_each_driver() -> None:
    assert formats.libpq(to()).startswith("postgresql://owner@db1:5432,db2:5433/shop?")
    assert formats.go(to()).startswith("postgresql://owner@db1:5432,db2:5433/shop?")
    assert formats.sqlalchemy(to()).startswith("postgresql+psycopg://owner@/shop?host=db1:5432&host=db2:5433&")
    assert formats.jdbc(to()).startswith("jdbc:postgresql://db1:5432,db2:5433/shop?user=owner&")
    assert formats.npgsql(to()).startswith("Host=db1:5432,db2:5433;Database=shop;Username=owner;")
    assert formats.env(to()).startswith("PGHOST=db1,db2\nPGPORT=5432,5433\nPGDATABASE=shop\nPGUSER=owner\n")


def test_with_fast_failover_only_a_direct_client_gives_up_sooner() -> None:
    fast = replace(to(), fast_failover=True)
    assert formats.libpq(fast).endswith(
        "keepalives_idle=1&keepalives_interval=1&keepalives_count=2&tcp_user_timeout=2000"
    )
    assert formats.libpq(replace(fast, route="pooler")).endswith("tcp_user_timeout=10000")


def test_pgx_dsn_has_no_libpq_only_options() -> None:
    assert "keepalives" not in formats.go(to())
    assert "tcp_user_timeout" not in formats.go(to())


def test_django_without_the_password_takes_it_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DATABASE_PASSWORD", "pear")
    names: dict[str, Any] = {}
    exec(formats.django(to()), names)  # noqa: S102 - as a settings module would be read
    assert names["DATABASES"]["default"]["PASSWORD"] == "pear"


@settings(deadline=None)
@given(st.text(st.characters(exclude_characters="\n\r\0:\\", exclude_categories=["Cs"]), min_size=1))
def test_any_password_round_trips(password: str) -> None:
    target = to(password)
    for form in ("libpq", "go", "sqlalchemy", "asyncpg", "node", "node-postgres", "prisma", "go-pq"):
        assert unquote(urlsplit(formats.FORMATS[form](one_host(target))).password or "") == password
    # Java's URLDecoder reads "+" as a space.
    words = dict(part.split("=") for part in formats.jdbc(target).partition("?")[2].split("&"))
    assert unquote_plus(words["password"]) == password
    assert dict(parse_qsl(formats.jdbc(target).partition("?")[2]))["password"] == password
    django = ast.literal_eval(formats.django(target).removeprefix("DATABASES = "))
    assert django["default"]["PASSWORD"] == password
    assert f"PGPASSWORD={password}" in shlex.split(formats.env(target))
    assert net(formats.npgsql(target))["Password"] == password
    assert yaml.safe_load(formats.rails(target))["production"]["password"] == password
    assert "<%" not in formats.rails(target)
    assert pdo(formats.pdo(to(password.replace(";", ","))))["password"] == password.replace(";", ",")


def test_pdo_refuses_a_password_that_it_would_change() -> None:
    with pytest.raises(Refused, match="semicolon in the value of password"):
        formats.pdo(to("a;b"))


@pytest.mark.parametrize("form", ["node-postgres", "prisma", "go-pq"])
def test_single_host_driver_needs_the_endpoint(form: str) -> None:
    with pytest.raises(Refused) as refused:
        formats.FORMATS[form](to())
    assert refused.value.hint == "add --route endpoint"


@pytest.mark.parametrize("form", formats.FORMATS)
@pytest.mark.parametrize("route", ["endpoint", "pooler"])
def test_endpoint_and_pooler_dsns_ask_for_no_role(form: str, route: formats.Route) -> None:
    """The read address leads to the primary while there is no standby."""
    assert not re.search(
        "primary|standby|secondary|read-write", formats.FORMATS[form](one_host(to(read=True), route)), re.IGNORECASE
    )


def test_the_uri_of_the_endpoint_only_verifies_the_server() -> None:
    start = "postgresql://owner@db:5432/shop?"
    assert formats.libpq(one_host(to(ca="ca.crt"))) == f"{start}sslmode=verify-full&sslrootcert=ca.crt"
    assert formats.libpq(one_host(to(ca=None))) == f"{start}require_auth=scram-sha-256"


@pytest.mark.parametrize("name", ["My-App.v2", "postgres", "no", "1.5"])
def test_database_and_user_names_round_trip(name: str) -> None:
    named = replace(one_host(to()), database=name, user=name)
    for found in (conninfo_to_dict(formats.libpq(named)), pdo(formats.pdo(named))):
        assert (found["dbname"], found["user"]) == (name, name)
    found = yaml.safe_load(formats.rails(named))["production"]
    assert (found["database"], found["username"]) == (name, name)


def one_host(target: formats.Target, route: formats.Route = "endpoint") -> formats.Target:
    return replace(target, hosts=(Endpoint("db", 5432),), route=route)


def pdo(text: str) -> dict[str, Any]:
    """PDO passes it to libpq with spaces for semicolons."""
    return conninfo_to_dict(text.removeprefix("pgsql:").replace(";", " "))


def net(text: str) -> dict[str, str]:
    """A .NET connection string (DbConnectionOptions): values plain up to the next semicolon, or quoted and doubled."""
    found = {}
    for match in re.finditer(r'([^=;]+)=("(?:[^"]|"")*"|[^;"\']*)(?:;|$)', text):
        value = match[2]
        found[match[1]] = value[1:-1].replace('""', '"') if value.startswith('"') else value.strip()
    return found
