"""Benchmarks: each measures its sides in one run. figures.py keeps the figures that README.md shows."""

import os

os.environ["HAOP_SIZING"] = "off"  # haop and its peers get the same settings, on every machine
os.environ["HAOP_GUARD_AT_BOOT"] = "off"  # A benchmark installs nothing on the machine.
