"""Single steps of haop's scripts, with musl and BusyBox."""

from haop.system.files import shipped
from tests.core.compose.stacks import build_test_image, docker

# Only 17 can be had on musl. So the image becomes the new one by losing its ICU, as each release of Alpine has another.
UPGRADE = """
in_container=yes bin= work=/tmp/work private=/tmp
fail() { cat "$2"; exit 1; }
. /templates/upgrade/programs.sh
gosu postgres initdb --no-sync --auth=reject --locale-provider=icu --icu-locale=en >/dev/null
begin link
rm -r /usr/lib/libicu* /usr/share/icu/*
mkdir /usr/share/icu/99.1
import_programs
echo "SELECT 'a' < 'B' AS by_icu" | gosu postgres "$work/bin/postgres" --single -F postgres
echo "ICU_DATA=$ICU_DATA"
"""
MOUNT = """
patroni= HAOP_REPOSITORY=/backups
set -- list
. /templates/backup/mount.sh
mount_of_repository
"""


def run(script, *options):
    templates = f"--volume={shipped('templates')}:/templates:ro"
    return docker("run", "--rm", "--network=none", templates, *options, build_test_image("musl"), "sh", "-euc", script)


def test_old_server_of_an_upgrade_takes_its_icu_along():
    output = run(UPGRADE)
    assert 'by_icu = "t"' in output
    assert "/usr/share/icu/99.1" in output, "the new server needs its own data"


def test_disk_of_the_backups_is_told_from_an_empty_mount_point():
    assert run(MOUNT, "--tmpfs=/backups") == "/ /backups tmpfs\n"
