"""A program that has haop's terminal behaves the same while haop reads its errors."""

import subprocess
import sys

CODE = """
import os, sys
from haop.system.programs import run_in_terminal
seen = []
code = run_in_terminal(("sh", "-c", sys.argv[1]), environment=os.environ, on_stderr=seen.append)
sys.exit(code if b"denied" in b"".join(seen) else 99)
"""


def started(script, stderr=subprocess.PIPE):
    argv = (sys.executable, "-c", CODE, script)
    return subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True)


def test_streams_and_exit_code_pass_through():
    with started("cat; echo denied >&2; exit 3") as haop:
        assert haop.communicate("row\n") == ("row\n", "denied\n")
    assert haop.returncode == 3


def test_output_and_errors_in_one_pipe_keep_their_order():
    with started("echo 1; echo denied >&2; echo 2", subprocess.STDOUT) as haop:
        assert haop.communicate()[0] == "1\ndenied\n2\n"


def test_a_process_in_the_background_is_not_awaited():
    with started("exec 3<&0; cat <&3 & echo denied >&2") as haop:
        assert haop.wait(30) == 0


def test_the_program_notices_that_its_reader_has_exited():
    with started("yes denied; exit 4", subprocess.STDOUT) as haop:
        haop.stdout.close()
        assert haop.wait(30) == 4
