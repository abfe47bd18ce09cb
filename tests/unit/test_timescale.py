"""The names that TimescaleDB gives to the tables behind a hypertable."""

import pytest

from haop.backup.changes import timescale


@pytest.mark.parametrize(
    ("table", "is_compressed"),
    [
        (("_timescaledb_internal", "_hyper_1_1_chunk"), False),
        (("_timescaledb_internal", "compress_hyper_2_5_chunk"), True),
        (("_timescaledb_internal", "_compressed_hypertable_2"), True),
        (("_timescaledb_internal", "_hyper_1_1_chunk_compressed"), True),  # since 2.29
        (("_timescaledb_internal", "own_prefix_12_chunk_compressed"), True),
        (("public", "upload_1_chunk_compressed"), False),
    ],
)
def test_tables_with_compressed_rows_are_recognised(table, is_compressed):
    assert timescale.is_compressed(table) is is_compressed
