"""The operating system: time, waiting, signals, programs, processes, users and files."""
