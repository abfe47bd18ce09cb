"""`haop up` after an edit of the store's address, key or password."""

import json
import socket

import pytest

from haop.backup import commands
from haop.backup.store import recovery_file
from haop.core.cluster import Cluster
from haop.core.operations.apply import apply
from haop.core.project import load, load_folder
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import KEY
from tests.backup.store_setup import URL, edit_env, init, store  # noqa: F401 - fixtures

pytestmark = pytest.mark.timeout(900)
UNCHANGED = (0, set(), "")


class Shop:
    def __init__(self, haop, root, caplog):
        self.root, self.file, self._haop, self._log = root, root / ".haop/shop-recovery.env", haop, caplog
        self.kept, self._config = recovery_file.read(self.file), (root / "haop.toml").read_text()

    def haop(self, *arguments):
        return self._haop("-C", str(self.root), *arguments)

    def up(self):
        """Return the exit code, the codes of the warnings, and the advice about the recovery file."""
        self._log.clear()
        done = self.haop("up", "--yes", "--json")
        warnings = {each["code"] for each in json.loads(done.out)["findings"] if each["severity"] == "warning"}
        return done.code, warnings, "".join(each for each in self._log.messages if "recovery file" in each)

    def set_address(self, old, new):
        (self.root / "haop.toml").write_text(self._config.replace(old, new))

    def await_backup(self):
        wait_until(
            lambda: any(each.repository.backups for each in commands.offsite_contents(Cluster.of(load(self.root)))),
            deadline=150,
            pause=2,
            waiting_for="a backup in the store",
        )

    @property
    def password(self):
        """The password that the cluster runs with."""
        return load(self.root).secrets().values["OFFSITE_PASSWORD"]

    @property
    def files(self):
        """The variables of the recovery file, and of those that were set aside."""
        return [*map(recovery_file.read, (self.file, *sorted(self.root.glob(".haop/former-stores/*"))))]


@pytest.fixture
def shop(haop, init, store, folder, caplog):  # noqa: F811
    init("shop")
    made = Shop(haop, folder / "shop", caplog)
    try:
        assert made.up() == UNCHANGED
        wait_until((folder / "shop-b/offsite.copied").exists, deadline=90, waiting_for="the first upload")
        yield made
    finally:
        support.destroy(Cluster.of(load(made.root)))


def test_new_password_is_taken_only_with_a_new_path(shop, store, caplog):  # noqa: F811
    first, refused = shop.password, (3, {"offsite-password"}, "")
    edit_env(shop.root, password="second")
    assert (shop.haop("restart", "db2", "--yes").code, shop.password) == (0, first)
    assert shop.up() == refused
    assert (shop.password, shop.files) == (first, [shop.kept])
    assert "OFFSITE_PASSWORD=second" in (shop.root / ".env").read_text()
    assert shop.haop("backup", "list", "--offsite").code == 0

    shop.haop("down")
    store.fault = 500
    assert (shop.up(), shop.password) == (refused, first)
    assert "cannot be tested" in caplog.text
    shop.file.unlink()  # as after haop join
    assert (shop.up(), shop.file.exists()) == ((3, {"offsite-password", "offsite-not-opened"}, ""), False)
    store.fault = None

    shop.set_address(URL, f"{URL}2")  # as the hint says
    assert "keep any earlier one too" in shop.up()[2]
    new = shop.kept | {"OFFSITE_STORE": f"{URL}2", "OFFSITE_PASSWORD": "second"}
    assert shop.files == [new, shop.kept]
    shop.await_backup()
    assert shop.up() == UNCHANGED

    edit_env(shop.root, password="third")  # 0.5.0 has applied that, and has written it into the recovery file
    recovery_file.update(apply(Cluster.of(load_folder(shop.root)), NO_PROGRESS).cluster.project)
    edit_env(shop.root, password="second")
    assert "keep the old one too" in shop.up()[2]
    assert (shop.password, shop.files[0]) == ("second", new)


def test_recovery_file_changes_only_after_it_has_opened_the_store(shop, store):  # noqa: F811
    failed = (3, {"offsite-not-opened"}, "")
    edit_env(shop.root, key="wrong")
    assert shop.up() == shop.up() == failed
    edit_env(shop.root, key=KEY)
    shop.set_address(URL, "s3://missing/shop")
    assert shop.up() == failed
    with socket.create_server(("127.0.0.1", 0)) as silent:  # it accepts connections, and never answers
        shop.set_address(store.url, silent_url := f"http://127.0.0.1:{silent.getsockname()[1]}")
        assert shop.up() == failed
    # The service has run with these stores, and may have reached them later: their values are set aside.
    untested = [shop.kept | {"OFFSITE_STORE": "s3://missing/shop"}, shop.kept | {"OFFSITE_ENDPOINT": silent_url}]
    assert shop.files == [shop.kept, untested[0]]

    shop.set_address("[offsite]", '[offsite]\nregion = "us-east-1"')
    assert "in place of" in shop.up()[2]
    shop.file.unlink()  # as after haop join
    assert "unless you keep an identical one" in shop.up()[2]
    assert shop.files == [shop.kept | {"OFFSITE_REGION": "us-east-1"}, *untested]
