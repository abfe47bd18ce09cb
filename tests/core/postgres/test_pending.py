"""The settings that need a restart, on a server that is started as Patroni starts it."""

import threading

from haop.clients.postgres import settings
from haop.model.service import Endpoint
from tests import support

WRITE = "printf '%s\\n' max_wal_senders=22 logging_collector=off shared_buffers=16384kB >\"$PGDATA/patroni.conf\""
START = """
    pg_ctl start -l "$PGDATA.log" -o "-c config_file='$PGDATA/patroni.conf' -c data_directory='$PGDATA' -p {port} \
        -c hba_file='{hba}' -c unix_socket_directories= -c max_wal_senders=22"
    : >"$PGDATA/patroni.conf"
"""


def test_half_written_settings_file_needs_no_restart(runtime, folder):
    """Patroni truncates postgresql.conf at each reload, and then writes it."""
    with support.running(support.make_project(folder / "shop", runtime=runtime)) as shop:
        shop.runtime.stop("db1")
        port = support.free_ports(1)
        support.run_shell_on_node(shop, "db1", WRITE)
        support.run_shell_on_node(shop, "db1", START.format(port=port, hba=shop.project.root / "stack" / "pg_hba.conf"))
        writer = threading.Timer(1, support.run_shell_on_node, [shop, "db1", WRITE])
        writer.start()
        try:
            assert settings.pending_restart(Endpoint("127.0.0.1", port), shop.accounts.admin) == ()
        finally:
            writer.join()
            support.run_shell_on_node(shop, "db1", "pg_ctl stop")
