"""What comparing costs haop itself, with no server there."""

from haop.check.compare import TableComparison
from haop.check.results import NotRead, TableName
from haop.model.service import Endpoint
from haop.postgres.connection import Login


class Counted(TableName):
    """A table that counts how often it is held against another."""

    compared = 0
    __hash__ = TableName.__hash__

    def __eq__(self, other: object) -> bool:
        Counted.compared += 1
        return super().__eq__(other)


def test_no_table_is_held_against_all_others() -> None:
    tables = [Counted("public", f"t{number}", f"public.t{number}") for number in range(2000)]
    nobody = Endpoint("127.0.0.1", 1)
    login = Login(user="postgres", password="none")
    with TableComparison({"db1": nobody}, "db1", login, login, contents=False, patience=0) as comparing:
        readings = comparing.readings(tables, lambda _: None)
    assert [reading.table.name for reading in readings] == [table.name for table in tables]
    assert all(isinstance(reading.answers["db1"], NotRead) for reading in readings)
    assert Counted.compared < 10 * len(tables)
