"""Clients that write to each application through the proxy, and keep their own ledgers."""

import threading
import time
from contextlib import contextmanager, suppress

import requests

from haop.system.waiting import wait_until
from tests.journeys.server.stacks import PORT, WIKI

_SECONDS = 20


class Clients:
    def __init__(self, stacks, pause=0.5):
        self._stacks, self._pause = stacks, pause
        self.acknowledged = {stack.name: {} for stack in stacks}  # the time of each entry

    @contextmanager
    def writing(self, host):
        """Write to the applications on a host during the block."""
        end = threading.Event()
        threads = [threading.Thread(target=self._write, args=(host, stack, end)) for stack in self._stacks]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            end.set()
            for thread in threads:
                thread.join()

    def await_entries(self, names):
        """Wait until each of these applications has acknowledged a further entry."""
        before = {name: len(self.acknowledged[name]) for name in names}
        wait_until(
            lambda: all(len(self.acknowledged[name]) > count for name, count in before.items()),
            deadline=180,
            pause=0.5,
            waiting_for=f"entries of {', '.join(names)}",
        )

    def forget_lost(self, host, lost_at):
        """Return for how many seconds before a loss each application lacks entries, and forget those."""
        seconds = {}
        for stack in self._stacks:
            present, own = entries(host, stack), self.acknowledged[stack.name]
            lost = [own.pop(entry) for entry in own.keys() - present]
            assert own, f"{stack.name} has no entry left"
            seconds[stack.name] = lost_at - min(lost) if lost else 0
        return seconds

    def _write(self, host, stack, end):
        while not end.wait(self._pause * (4 if stack is WIKI else 1)):
            entry = f"E{time.time_ns()}"
            with suppress(requests.RequestException):
                if stack is WIKI:
                    form = {"action": "edit", "title": entry, "text": entry, "token": "+\\", "format": "json"}
                    answer = requests.post(_url(host, "wiki/api.php"), form, timeout=_SECONDS)
                    is_stored = answer.ok and '"result":"Success"' in answer.text
                else:
                    answer = requests.get(_url(host, f"{stack.name}/cgi-bin/ledger?{entry}"), timeout=_SECONDS)
                    is_stored = answer.status_code == 200
                if is_stored:
                    self.acknowledged[stack.name][entry] = time.time()


def entries(host, stack):
    """Return the entries that an application lists through the proxy."""
    if stack is not WIKI:
        answer = requests.get(_url(host, f"{stack.name}/cgi-bin/ledger"), timeout=_SECONDS)
        assert answer.status_code == 200, f"{stack.name}: {answer.status_code} {answer.text}"
        return {*answer.text.split()}
    query, titles = {"action": "query", "list": "allpages", "aplimit": "500", "format": "json"}, set()
    while True:
        document = requests.get(_url(host, "wiki/api.php"), query, timeout=_SECONDS).json()
        titles |= {page["title"] for page in document["query"]["allpages"]}
        if "continue" not in document:
            return titles
        query |= document["continue"]


def _url(host, path):
    return f"http://{host.address}:{PORT}/{path}"
