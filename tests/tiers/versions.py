"""The versions of PostgreSQL that tests run on."""

import os
from pathlib import Path

OLDEST, NEWEST = 15, 18
# Further versions, as MAJOR/bin; .ci/more-postgres puts them there.
MORE_POSTGRES = Path(os.environ.get("HAOP_TEST_POSTGRES", "/var/tmp/haop-postgres"))  # noqa: S108
STALE_MAPS_BINDIR = MORE_POSTGRES / "17" / "bin"  # 17.10, whose incremental backups miss changes of the visibility maps
