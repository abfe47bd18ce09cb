"""The cost of a table comparison in haop itself; no server runs."""

from haop.clients.postgres.connection import Login
from haop.diagnostics.check.compare import TableComparison
from haop.diagnostics.check.results import NotRead, TableName
from haop.model.service import Endpoint


class Counted(TableName):
    """A table name that counts its comparisons."""

    compared = 0
    __hash__ = TableName.__hash__

    def __eq__(self, other: object) -> bool:
        Counted.compared += 1
        return super().__eq__(other)


def test_table_comparison_is_not_quadratic() -> None:
    tables = [Counted("public", f"t{number}", f"public.t{number}") for number in range(2000)]
    unreachable = Endpoint("127.0.0.1", 1)
    login = Login(user="postgres", password="none")
    with TableComparison({"db1": unreachable}, "db1", login, login, contents=False, patience=0) as comparing:
        readings = comparing.readings(tables, lambda _: None)
    assert [reading.table.name for reading in readings] == [table.name for table in tables]
    assert all(isinstance(reading.answers["db1"], NotRead) for reading in readings)
    assert Counted.compared < 10 * len(tables)
