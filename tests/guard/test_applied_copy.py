"""With processes, too, the guard and the nodes use the applied copy."""

import shutil

from haop.guard import process
from haop.system.programs import spawn
from tests import support
from tests.guard.conftest import await_healthy, await_primary, await_watching


def test_failover_and_rejoin_work_without_haop_toml_env_and_stack(shop, folder):
    root, old = shop.project.root, support.primary_of(shop)
    names = ("haop.toml", ".env", "stack")
    for name in names:
        shutil.move(root / name, folder / name)
    try:
        process.stop(shop.project)
        process.forget_status(shop.project)
        spawn(process.argv(shop.project), log=process.log(shop.project), environment=process.inherited_environment())
        await_watching(shop)  # it has started as at boot
        shop.runtime.kill(old)
        await_primary(shop, but=old)
        await_healthy(shop)
    finally:
        for name in names:
            shutil.move(folder / name, root / name)
        process.ensure(shop.project)
