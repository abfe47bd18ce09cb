"""The operating system: time, waiting, signals, programs, processes, users and files.

The modules are independent tools. Begin with `programs.py` and `waiting.py`, which are the most used.
"""
