"""The program's commands; `settings.py` has its variables. A command that fails exits with 78.

(none)                           upload new files each minute
list                             print the store's contents
fetch LINEAGE SEGMENT ID...      copy these backups, and the WAL from that segment on, into the repository
fetch_shared ID LINEAGE ...      the same; backup.sh may read the archive of that backup while it arrives
fetch_rest LINEAGE SEGMENT       copy the files that fetch has skipped
verify LINEAGE SEGMENT ID...     read the objects that fetch would copy, keep none, and print their bytes
reached LINEAGE                  print up to where the store has the WAL
configuration LINEAGE [SKIPPED]  print the project's stored files, as JSON
has_files                        print a line if restic has stored the application's files beside the backups
index                            print the index of a machine's stacks; nothing if there is none, or "unreadable"
index put                        store the file `input` beside the secrets as that index
at TIME ...                      run one of these on a bucket with versions as it was at TIME (RFC 3339)
discard                          empty a repository that was being fetched
survey [quickly]                 print whether the store is empty, or whose backups it has
probe                            test the store with a write and a read; print "kept" if it refuses the deletion
check                            fail unless the store has this repository's backups, or is empty and writable
"""

import os
import sys

from haop.backup.store.worker import log
from haop.backup.store.worker.settings import Settings
from haop.backup.store.worker.tools import NotFlushed
from haop.errors import HaopError

_FAILED = 78


def main(arguments: list[str]) -> int:
    """Each branch imports its own modules, so that the service keeps no more than it needs."""
    os.umask(0o077)
    as_of = ""
    if arguments[:1] == ["at"] and arguments[2:]:
        _, as_of, *arguments = arguments
    try:
        settings = Settings.from_variables(os.environ, as_of)
        if not arguments:
            from haop.backup.store.worker import service  # noqa: PLC0415 - see above

            return service.serve(settings)
        from haop.backup.store.worker import commands  # noqa: PLC0415 - see above

        commands.prepare_process()
        sys.stdout.buffer.writelines(f"{line}\n".encode() for line in commands.run(settings, arguments))
    except (HaopError, OSError) as error:
        log.write("FATAL", str(error))
        return error.exit_code if isinstance(error, NotFlushed) else _FAILED
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
