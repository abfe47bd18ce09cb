"""Carries out the restores of a part of the data: their questions, and their output. Begin with `partial.py`."""
