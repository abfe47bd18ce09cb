"""Edits of the service that keep a server from starting. The primary dies before the owner corrects them.

The plain twin never gets the wrong edit: it would only be down until the correction.
"""

from tests.journeys.twins.differences import Difference
from tests.journeys.twins.edits import edited_service
from tests.journeys.twins.routines import crash_server
from tests.journeys.twins.twin import CLUSTER, Twin

_FAILED, _REFUSED = 1, 2  # exit codes of haop


def misspell_library(twin: Twin) -> None:
    _correct_after_crash(twin, "shared_preload_libraries", "auto_explian", "auto_explain", _REFUSED)


def ask_for_too_much_memory(twin: Twin) -> None:
    _correct_after_crash(twin, "max_pred_locks_per_transaction", "2000000000", "200", _REFUSED)


def lower_limit_that_the_data_need(twin: Twin) -> None:
    """A server starts with this edit on any other data, so it reaches a node."""
    _set(twin, "max_prepared_transactions", "5")
    twin.run('''admin BEGIN "INSERT INTO orders (note) VALUES ('prepared')" "PREPARE TRANSACTION 'open'"''')
    _correct_after_crash(twin, "max_prepared_transactions", "0", "6", _FAILED)
    twin.eventually('''admin "COMMIT PREPARED 'open'"''')


def delete_mounted_file(twin: Twin) -> None:
    """The owner removes a mount and its file, and carries that edit only after the crash."""
    mount = "./words.txt:/etc/words.txt:ro"
    twin.run("echo one > words.txt")
    with edited_service(twin, named="mount /") as service:
        service["volumes"].append(mount)
    with edited_service(twin) as service:
        service["volumes"].remove(mount)
    twin.run("rm words.txt")
    _crash(twin)
    with edited_service(twin, named="mount /etc/words.txt removed"):
        pass


def _correct_after_crash(twin: Twin, name: str, wrong: str, right: str, code: int) -> None:
    if Difference.SERVICE_EDITED in twin.differences:
        twin.await_protection()
        twin.restore_haops_folder()
        if "--carry-edits" in twin.eventually("haop status"):  # an earlier step's image would reach the nodes first
            twin.remedy(Difference.SERVICE_EDITED, "up --carry-edits")
        config = twin.run(f"cat {CLUSTER}/haop.toml")
        with edited_service(twin, is_deployed=False) as edited:
            edited["command"] += f" -c {name}={wrong}"
        done = twin.attempt("haop up --carry-edits --yes")
        said = " ".join(done.stderr.split())
        assert (done.returncode, f"edit of postgres.parameters.{name}" in said) == (code, True), said
        assert twin.run(f"cat {CLUSTER}/haop.toml") == config
    _crash(twin)
    _set(twin, name, right, instead_of=wrong)


def _crash(twin: Twin) -> None:
    twin.await_protection()
    crash_server(twin)
    twin.eventually("sql 'SELECT txid_current()'")
    twin.await_protection()


def _set(twin: Twin, name: str, value: str, instead_of: str = "") -> None:
    with edited_service(twin, named=f"{name} = {value}") as service:
        command = service["command"].removesuffix(f" -c {name}={instead_of}")
        service["command"] = f"{command} -c {name}={value}"
    assert twin.eventually(f"admin 'SHOW {name}'") == value
