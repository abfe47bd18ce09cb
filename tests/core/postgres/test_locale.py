"""New clusters classify and fold all of Unicode; `haop doctor` names the databases that do not."""

import json

from tests import support

SEARCHES = """
SELECT to_tsvector('spanish', '¿Vienes mañana?') @@ plainto_tsquery('spanish', 'vienes'),
    to_tsvector('russian', '«КНИГА»') @@ plainto_tsquery('russian', 'книги'),
    public.similarity('книга', 'КНИГА') = 1, 'ÑANDÚ' ILIKE 'ñandú', 'ñ' ~ '[[:alpha:]]'
"""


def test_search_finds_spanish_and_russian_words(shared):
    primary = support.primary_of(shared)
    support.sql(shared, primary, "CREATE DATABASE later")
    for database in ("shop", "later"):
        support.sql(shared, primary, "CREATE EXTENSION pg_trgm SCHEMA public", database=database)
        assert support.sql(shared, primary, SEARCHES, database=database) == [(True,) * 5]


def test_doctor_names_a_database_that_knows_only_ascii(shared, haop):
    support.sql(shared, support.primary_of(shared), "CREATE DATABASE legacy TEMPLATE template0 LC_CTYPE 'C'")
    checks = json.loads(haop("-C", str(shared.project.root), "doctor", "--json").out)["checks"]
    (finding,) = next(check for check in checks if check["code"] == "ctype-ascii")["findings"]
    assert (finding["severity"], "legacy" in finding["message"]) == ("info", True)
