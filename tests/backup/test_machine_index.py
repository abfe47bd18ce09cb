"""A machine's index in a store that another machine has written."""

import os
from dataclasses import replace

import pytest

from haop.backup.store.access import StoreAccess
from haop.backup.store.client import StoreClient
from haop.cli.commands import protect_machine
from haop.errors import Refused
from haop.machine import index
from haop.machine.records import INDEX_FOLDER, Machine
from tests.backup.store_setup import URL, store  # noqa: F401 - a fixture


@pytest.mark.usefixtures("store")
def test_prefix_of_a_lost_machine_is_refused_with_the_way_out_of_each_command(folder, monkeypatch):
    access = StoreAccess.from_variables({**os.environ, "OFFSITE_STORE": f"{URL}/{INDEX_FOLDER}"})
    StoreClient(replace(access, password="of the lost machine")).run("index", "put", text="{}")

    with pytest.raises(Refused, match="another OFFSITE_PASSWORD") as refusal:
        index.read(StoreClient(replace(access, password="another")))
    assert refusal.value.hint.startswith("use the recovery file")

    # A container would not reach the store on loopback.
    monkeypatch.setattr(protect_machine, "StoreClient", lambda access, **_: StoreClient(access))
    monkeypatch.setattr(protect_machine.discovery, "engine_id", lambda: "new")
    request = protect_machine.Request(stack=None, backup=None, offsite=URL, skip=(), exclude=())
    with pytest.raises(Refused, match="another OFFSITE_PASSWORD") as refusal:
        protect_machine._with_store(Machine(id="new", backup=""), request, folder, may_ask=False, dry_run=True)
    assert refusal.value.hint.startswith("choose another prefix")
