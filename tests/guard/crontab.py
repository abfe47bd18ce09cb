"""A stand-in for `crontab`, so that no test changes the machine's."""

from pathlib import Path


def fake_crontab(folder: Path) -> Path:
    """Put the program into the folder; returns the file of its table. A file `denied` there makes it refuse."""
    program = folder / "crontab"
    program.write_text(f"""#!/bin/sh
cd {folder}
echo "$*" >>calls
if [ -e denied ]; then echo 'You are not allowed to use this program' >&2; exit 1; fi
if [ "$1" != -l ]; then exec cp "$1" table; fi
if [ ! -e table ]; then echo 'no crontab for you' >&2; exit 1; fi
cat table
""")
    program.chmod(0o755)
    return folder / "table"
