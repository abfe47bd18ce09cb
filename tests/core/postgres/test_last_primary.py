"""Patroni's callback records the timeline that a promotion begins, at whichever moment of the promotion it runs."""

import json
from concurrent.futures import ThreadPoolExecutor, wait

from haop.agent import etcd, last_primary, wal_saver
from tests import support


def test_the_mark_has_the_new_timeline_although_standby_signal_is_gone_before_the_history_exists(folder, monkeypatch):
    keys = {}
    monkeypatch.setattr(etcd.Keys, "of_patroni", lambda _: None)
    monkeypatch.setattr(wal_saver, "read", lambda *_: keys)
    monkeypatch.setattr(wal_saver, "write", lambda _, name, value: keys.update({name: value}))
    with support.running(support.make_project(folder / "shop")) as shop, ThreadPoolExecutor() as pool:
        admin, endpoint = shop.accounts.admin, shop.runtime.endpoint("db2")
        ((bindir,),) = support.sql(shop, "db2", "SELECT setting FROM pg_config WHERE name = 'BINDIR'")
        # The files are those of that moment, which a real promotion passes too quickly.
        (folder / "data" / "pg_wal").mkdir(parents=True)
        server = {
            "data_dir": str(folder / "data"),
            "bin_dir": bindir,
            "listen": f"{endpoint.host}:{endpoint.port}",
            "database": "postgres",
            "parameters": {"unix_socket_directories": endpoint.host},
            "authentication": {"superuser": {"username": admin.user, "password": admin.password}},
        }
        callback = pool.submit(last_primary.mark, {"name": "db2", "postgresql": server}, is_promoted=False)
        wait([callback], timeout=1)

        shop.runtime.kill("db1")
        support.sql(shop, "db2", "SELECT pg_promote()")

        callback.result(timeout=30)
        assert json.loads(keys["losses/primary/db2"])["timeline"] == 2
