"""The file sync."""
