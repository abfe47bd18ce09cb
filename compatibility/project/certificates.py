"""Replaces a guard process of 0.4.0 or 0.5.0 with one of the installed haop. Nothing else imports this module.

Such a guard imports it when it first starts a node. If pip has replaced haop since the guard began, the other modules
that it may need are gone. The process keeps its ID and loses its locks, so the new guard goes on as after a kill.
"""

import logging
import os
import sys

if "haop.guard.loop" not in sys.modules:
    raise ImportError("haop was upgraded while this command ran; repeat the command")
logging.getLogger("haop.guard").info("haop was upgraded: the guard restarts")
os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - the process's own command line
