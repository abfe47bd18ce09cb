"""The commands for a whole machine, and for a stack of it that has only snapshots."""
