"""Would the restore overwrite a file of the user?"""

import os
from collections.abc import Collection
from pathlib import Path

from haop.restore.outcome import Danger, Remark


def of_paths(paths: Collection[Path]) -> list[Remark]:
    """Refuse if one of the files that haop would create exists, be it only as a link."""
    if taken := sorted(str(each) for each in paths if os.path.lexists(each)):
        raise Danger(
            f"the restore would overwrite {', '.join(taken)}",
            hint="put the Compose files where they were on the lost machine; or restore in an empty folder",
        )
    return []
