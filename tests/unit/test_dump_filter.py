"""The filter between pg_dumpall and psql changes two statements about roles, and no text of the user."""

import os
import subprocess

import pytest

from haop.system.files import shipped

GRANT = 'GRANT "a" TO "b" GRANTED BY "c";'
CREATION = 'CREATE ROLE "the ""boss";'


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_only_the_superusers_creation_and_old_grantors_are_dropped(shell):
    unchanged = (
        "-- it's a comment\n\n"
        f"COMMENT ON ROLE \"it's\" IS E'it''s \\\\\n\n{GRANT}\n{CREATION}\n\\connect a\n';\n"
        'GRANT "a" TO "b" WITH INHERIT TRUE GRANTED BY "c";\n'
        'GRANT "a" TO "b GRANTED BY c";\n'
    )
    databases = f"\\connect template1\n{GRANT}\n{CREATION}\n'"
    odd = 'GRANT "no INHERIT *" TO "b\n" WITH ADMIN OPTION'
    dump = f'{unchanged}{CREATION}\n{GRANT}\n{odd} GRANTED BY "c"" GRANTED BY d";\n{databases}'
    argv = (shell, "-euc", '. "$0"; without_superuser', shipped("templates") / "common/dump.sh")
    output = subprocess.check_output(argv, input=dump, text=True, env={**os.environ, "HAOP_SUPERUSER": 'the "boss'})
    assert output == f'{unchanged}GRANT "a" TO "b";\n{odd};\n{databases}'
