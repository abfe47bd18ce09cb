"""Edits that would not reach all nodes: of an adopted service, and by ALTER SYSTEM."""
