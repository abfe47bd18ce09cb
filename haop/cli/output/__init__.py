"""Terminal output: the consoles, progress, and the tables and JSON of each command. Begin with `console.py`."""
