"""The scripts that move an adopted data directory can be repeated and undone from the state before each command."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from haop.steps import adoption
from haop.steps.adoption.facts import MOVED_NOTE

FILES = {"PG_VERSION": "17\n", "global/pg_control": "control", "base/1/2": "rows", "postgresql.conf": "a = 1"}
SETTINGS = {"postgresql.auto.conf": "work_mem = 8MB"}
# The directory is only looked at, so it needs no real pg_controldata.
PRELUDE = "flush() { :; }; pg_controldata() { echo 'Database cluster state: shut down'; }\n"
COPY_AT_EACH_COMMAND = """set -T
trap 'if [ "$BASHPID" = $$ ]; then cp -a "$VOLUME" "$COPIES/$((step += 1))"; fi' DEBUG
"""


def run(script, volume, before, after, copies=None):
    text = Path(adoption.__file__).with_name(script).read_text().replace("cd /volume", 'cd "$VOLUME"')
    variables = {
        "VOLUME": str(volume),
        "BEFORE": before,
        "AFTER": after,
        "NOTE": MOVED_NOTE,
        "CLUSTER": "ha",
        "SLOTS": "db2",
    }
    variables |= {"ADOPTED_BEFORE": before, "ADOPTED_AFTER": after}
    text = text.replace("cat /settings.conf", "echo b = 2")
    environment = {**variables, "COPIES": str(copies), "PATH": os.environ["PATH"]}
    argv = ("bash", "-c", f"step=0; {PRELUDE}{COPY_AT_EACH_COMMAND}{text}") if copies else ("sh", "-c", PRELUDE + text)
    subprocess.run(argv, env=environment, check=True)


def files(folder):
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def states(script, volume, before, after):
    """Run the script; return a copy of each different state in which a kill would have left the volume."""
    (copies := volume.with_name(script)).mkdir()
    run(script, volume, before, after, copies)
    found = {
        repr((sorted(each.relative_to(copy) for each in copy.rglob("*")), files(copy))): copy
        for copy in copies.iterdir()
    }
    assert len(found) > len(FILES)
    return found.values()


@pytest.mark.parametrize(
    ("before", "after", "settings"),
    [(".", "haop", SETTINGS), ("pgdata", "haop", {}), ("18/docker", "18/haop", SETTINGS)],
)
def test_move_can_be_repeated_and_undone_after_each_line(tmp_path, before, after, settings):
    volume, data = tmp_path / "volume", FILES | settings
    for name, text in data.items():
        (volume / before / name).parent.mkdir(parents=True, exist_ok=True)
        (volume / before / name).write_text(text)

    for state in [*states("move.sh", volume, before, after), *states("move_back.sh", volume, before, after)]:
        old = files(state / before)
        assert old, "the image would run initdb"
        assert "PG_VERSION" not in old or FILES.items() <= old.items(), "a server would start on a part of the files"
        onward = shutil.copytree(state, state.with_suffix(".onward"))
        run("move.sh", onward, before, after)
        assert files(onward / after) == FILES | {"postgresql.auto.conf": ""}
        for each in (onward, state):
            run("move_back.sh", each, before, after)
            assert {"postgresql.auto.conf": ""} | files(each / before) == {"postgresql.auto.conf": ""} | data


@pytest.mark.parametrize("own_rules", [{}, {"pg_hba.conf.adopted": "host shop all all scram-sha-256\n"}])
def test_upgraded_data_get_settings_and_admit_clients_after_each_interruption(tmp_path, own_rules):
    volume = tmp_path / "volume"
    upgraded = {"pg_hba.conf": "# initdb\n\nlocal all all reject\n", "postgresql.auto.conf": "of = haop"}
    for name, text in (FILES | upgraded | own_rules).items():
        (volume / "haop" / name).parent.mkdir(parents=True, exist_ok=True)
        (volume / "haop" / name).write_text(text)
    (volume / "haop.adopted.conf").write_text("old_snapshot_threshold = 1")
    (volume / "pgdata").write_text("no data here")

    for state in states("move_back.sh", volume, "pgdata", "haop"):
        run("move_back.sh", state, "pgdata", "haop")
        found = files(state / "pgdata")
        assert found["pg_hba.conf"].endswith(own_rules.get("pg_hba.conf.adopted", "host all all all scram-sha-256\n"))
        assert (found["postgresql.auto.conf"], found["postgresql.conf"][-6:]) == ("", "b = 2\n")
