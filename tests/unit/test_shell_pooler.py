"""The pooler's script decides which connections are closed, and where clients go."""

from tests.shell import call

POOLER = [f"pooler/{name}.sh" for name in ("config", "idle_servers", "routing", "lost_servers")]
CONSOLE = """console() { case $* in *SHOW*) printf %s "$TABLE" ;; *) cat ;; esac; }\n"""
SOCKETS = """\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:9C40 0200007F:1538 01 00000010:00000000 01:00000020 00000004   999        4 11
   1: 0100007F:9C41 0200007F:1538 01 00000010:00000000 01:00000020 00000005   999        0 12
   2: 0100007F:9C42 0200007F:1538 01 00000010:00000000 01:00000020 0000000A   999        0 13
   3: 0100007F:9C43 0200007F:1538 01 00000010:00000000 04:00000020 00000000   999       10 14
   4: 0100007F:9C44 0200007F:1538 02 00000010:00000000 01:00000020 00000006   999        0 15
"""


def test_only_established_connections_with_five_unanswered_attempts_are_lost():
    found = call(POOLER, 'printf %s "$SOCKETS$SOCKETS" | unanswered_connections', SOCKETS=SOCKETS)
    assert found.split() == ["9C41:1538", "9C42:1538", "9C43:1538"] * 2


def test_each_database_of_a_lost_connection_is_named_once():
    table = 'database\tport\tlocal_port\nshop\t5432\t40000\na "b"\t5432\t40001\na "b"\t5432\t40002\nc\t5433\t40001\n'
    assert call(POOLER, CONSOLE + "databases_with '9C41:1538 9C42:1538'", TABLE=table) == '"a ""b"""'


def test_a_database_that_stays_paused_is_logged():
    commands = 'console() { false; }; log_line() { echo "$*"; }; disconnect_clients shop'
    assert call(POOLER, commands).splitlines()[-1].startswith("WARNING the database shop may stay paused")


def test_idle_servers_are_closed_only_in_locked_databases_without_clients():
    table = "database\tcl_active\tcl_waiting\na\t0\t0\na_read\t0\t0\nb\t0\t1\nb\t0\t0\nc\t0\t0\n"
    commands = CONSOLE + "query_primary() { echo a; echo b; }; close_idle_servers"
    assert call(POOLER, commands, TABLE=table).splitlines() == ['RECONNECT "a";', 'RECONNECT "a_read";']


def test_writes_leave_a_fenced_node_and_go_to_an_older_timeline_only_once_it_is_a_standby(tmp_path):
    (tmp_path / "databases").write_text("shop\n")

    def routes_after(commands):
        quiet = "reload() { :; }; resume() { :; }; log_line() { :; }; "
        call(POOLER, quiet + commands, state=tmp_path, HAOP_DATABASE="shop", HAOP_SECRETS=tmp_path, lookup="")
        return [(tmp_path / name).read_text().split()[2].removeprefix("host=") for name in ("writes", "reads")]

    (tmp_path / "reads").touch()
    assert routes_after("route_writes db2 54321 00000002 own; close_routes db2 5432") == ["db2", "db2"]
    assert routes_after("close_routes db2 54321") == ["/dev/null", "/dev/null"]
    assert routes_after("route_writes db1 5432 00000001 own") == ["/dev/null", "/dev/null"]
    assert routes_after("add_standby db2 54321; route_writes db1 5432 00000001 own") == ["db1", "db2"]
