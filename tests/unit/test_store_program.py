"""The store's program starts from the files that its service gets, without any library."""

import subprocess
import sys

from haop.backup import store_program
from haop.core.project import rendering
from tests.backup.made_up import Machine

IMPORT_SERVICE = "import haop.backup.store.worker.service"


def test_commands_and_service_need_only_their_own_files(tmp_path):
    machine = Machine(tmp_path, "")
    machine.put(f"../secrets/{store_program.FILE}", store_program.text())
    machine.put("../offsite.sh", rendering.offsite_script())
    machine.put("fetching", "original\n")
    machine.put("wal/segment", "")

    subprocess.run(("sh", "offsite.sh", "discard"), cwd=tmp_path, env=machine.environment, check=True)

    assert [*machine.home.iterdir()] == []
    (unpacked,) = (tmp_path / "state-program").iterdir()
    subprocess.run((sys.executable, "-ES", "-c", IMPORT_SERVICE), cwd=unpacked, check=True)
