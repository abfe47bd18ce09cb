# Programs that need Django settings of their own; each runs in a process with the version that it examines.
collect_ignore = ["health.py", "names.py"]
