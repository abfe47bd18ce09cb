"""Clients that place orders, and keep a ledger of their ids."""

import threading
from collections import Counter
from contextlib import contextmanager, suppress

import psycopg

from haop.system.waiting import wait_until
from tests import support

ORDERS = "CREATE TABLE public.orders (id serial PRIMARY KEY); GRANT ALL ON public.orders, orders_id_seq TO PUBLIC"
ORDER = "INSERT INTO public.orders DEFAULT VALUES RETURNING id"


class Ledger:
    """Clients that insert without a pause, and keep each id whose commit was acknowledged."""

    def __init__(self):
        self.entries = []  # the client, the database and the id
        self._stop = threading.Event()
        self._threads = []

    def start(self, client, login, hosts, **options):
        place = {"host": ",".join(host for host, _ in hosts), "port": ",".join(str(port) for _, port in hosts)}
        parameters = {**login.parameters(), **place, "connect_timeout": 10, "autocommit": True, **options}
        self._threads.append(threading.Thread(target=self._write, args=(client, parameters)))
        self._threads[-1].start()

    def _write(self, client, parameters):
        while not self._stop.wait(0.02):
            with suppress(psycopg.Error), psycopg.connect(**parameters, prepare_threshold=None) as session:
                while not self._stop.wait(0.005):
                    with suppress(psycopg.errors.ReadOnlySqlTransaction):  # It keeps its session on a standby.
                        self.entries.append((client, parameters["dbname"], session.execute(ORDER).fetchone()[0]))

    def await_writes(self, clients):
        before = len(self.entries)

        def have_written():
            counts = Counter(client for client, *_ in self.entries[before:])
            return all(counts[client] >= 60 for client in clients)

        wait_until(have_written, deadline=60, waiting_for=f"writes of {clients}")

    def stop(self):
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def issued_twice(self):
        return [key for key, count in Counter(entry[1:] for entry in self.entries).items() if count > 1]


@contextmanager
def ledger():
    clients = Ledger()
    try:
        yield clients
    finally:
        clients.stop()


def address(cluster, service):
    if service in cluster.project.spec.sidecars:
        return "127.0.0.1", cluster.project.spec.sidecars[service].port
    endpoint = cluster.runtime.endpoint(service)
    return endpoint.host, endpoint.port


def order(cluster, node):
    with support.connect(cluster, node, cluster.accounts.application) as session:
        return session.execute(ORDER).fetchone()[0]
