"""A protected container's database may have a name with accents, in any encoding."""

import re

import pytest

from tests import support
from tests.conftest import require_compose
from tests.steps.protect.stack import Stack

NAME = "gestión"


@pytest.mark.parametrize("initdb", ["", "--encoding=LATIN1 --locale=C"], ids=["utf8", "latin1"])
def test_database_of_postgres_db_is_the_one_of_psql_and_of_restores(initdb):
    require_compose()
    with support.folder() as base:
        shop = Stack(base, {})
        shop.edit(environment={**shop.service["environment"], "POSTGRES_DB": NAME, "POSTGRES_INITDB_ARGS": initdb})
        try:
            shop.up()
            shop.sql("CREATE TABLE orders AS SELECT generate_series(1, 2000) AS id", database=NAME)
            shop.sql("ALTER TABLE orders ADD PRIMARY KEY (id)", database=NAME)
            shop.protect()
            shop.protect("--database", NAME)
            shop.haop("psql", "-c", "DELETE FROM orders")
            (command,) = re.findall(r"haop (undo .*)", shop.haop("backup", "changes"))
            assert "--database" not in command
            shop.haop(*command.split(), "--yes")
            assert shop.sql("SELECT count(*) FROM orders", database=NAME) == "2000"
        finally:
            shop.remove()
