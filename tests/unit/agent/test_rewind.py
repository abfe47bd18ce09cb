"""The wrapper of pg_rewind, with shell scripts in place of pg_rewind and psql."""

import json
import sys

import pytest

from haop.agent import rewind

SEGMENT_BYTES = 16  # the wrapper takes the segment size from the files
SEGMENTS = [f"00000001{1:08X}{number:08X}" for number in range(1, 6)]
# Recovery starts in the second segment, and the timelines diverge in the fourth. Like pg_rewind, the script truncates
# in place a segment that the primary has (the third), and then deletes the segments.
REWIND = f"""
: >"$2/pg_wal/{SEGMENTS[2]}"
rm "$2"/pg_wal/*
echo 'START WAL LOCATION: 1/20 (file {SEGMENTS[1]})' >"$2/backup_label"
echo 'pg_rewind: servers diverged at WAL location 1/{4 * SEGMENT_BYTES + 1:X} on timeline 1' >&2
"""


class FakeNode:
    """A data directory with five segments, and the programs that the wrapper runs."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.data, self.monkeypatch = folder, folder / "data", monkeypatch
        self.arguments = ["-D", str(self.data), "--source-server", "host=db2 user=rewind"]
        (self.data / "pg_wal").mkdir(parents=True)
        for name in SEGMENTS:
            (self.data / "pg_wal" / name).write_text(name[-SEGMENT_BYTES:])
        config = folder / "patroni.yml"
        config.write_text(json.dumps({"postgresql": {"bin_dir": str(folder), "data_dir": str(self.data)}}))
        monkeypatch.setattr(rewind, "PATRONI_CONFIG", config)

    def run(self, script, arguments, psql=f"echo {SEGMENTS[2]}"):
        for name, text in {"pg_rewind": script, "psql": psql}.items():
            (self.folder / name).write_text(f'#!/bin/sh\nprintf "%s\\n" "$@" >"$0.arguments"\n{text}\n')
            (self.folder / name).chmod(0o755)
        self.monkeypatch.setattr(sys, "argv", ["rewind.py", *arguments])
        return rewind.main()

    def arguments_of(self, program):
        file = self.folder / f"{program}.arguments"
        return file.read_text().splitlines() if file.exists() else None

    def wal(self):
        return {path.name: path.read_text() for path in (self.data / "pg_wal").iterdir()}


@pytest.fixture
def node(tmp_path, monkeypatch):
    return FakeNode(tmp_path, monkeypatch)


def test_call_without_a_data_directory_is_passed_through(node):
    assert node.run("exit 3", ["--help"]) == 3
    assert (node.arguments_of("pg_rewind"), node.arguments_of("psql")) == (["--help"], None)


def test_arguments_and_output_are_passed_on_and_psql_queries_the_source_server(node, capsys):
    assert node.run(REWIND, node.arguments) == 0
    assert node.arguments_of("pg_rewind") == node.arguments
    assert node.arguments_of("psql")[-1] == "host=db2 user=rewind"
    assert "servers diverged" in capsys.readouterr().err


def test_segments_from_the_start_of_recovery_to_the_divergence_are_restored(node):
    before = node.wal()
    node.run(REWIND, node.arguments)
    assert node.wal() == {name: before[name] for name in SEGMENTS[1:3]}
    assert not (node.folder / "data.wal").exists()


def test_segment_from_the_primary_is_not_overwritten(node):
    node.run(f'{REWIND}echo fetched >"$2/pg_wal/{SEGMENTS[2]}"', node.arguments)
    assert node.wal()[SEGMENTS[2]] == "fetched\n"


def test_failed_rewind_restores_nothing(node):
    assert node.run(f"{REWIND}exit 1", node.arguments) == 1
    assert node.wal() == {}
    assert not (node.folder / "data.wal").exists()


def test_source_without_the_maintenance_database_is_read_in_postgres(node):
    assert (
        node.run("", node.arguments, psql='case "$*" in *dbname=postgres) echo archive_status ;; *) exit 2 ;; esac')
        == 0
    )
    assert node.arguments_of("pg_rewind")[-2:] == ["--source-server", "host=db2 user=rewind dbname=postgres"]
