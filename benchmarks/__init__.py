"""Benchmarks: each measures its sides in one run. figures.py keeps the figures that README.md shows."""
