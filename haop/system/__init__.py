"""The operating system: time, waiting, signals, programs, processes, users and files.

The modules are independent tools; `programs.py` and `waiting.py` are the most used.
"""
