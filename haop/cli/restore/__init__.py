"""Carries out the requests of `haop undo`, `haop restore` and `haop copy`: their questions, and their output."""
