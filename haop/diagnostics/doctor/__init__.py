"""`haop doctor`: gathers facts, runs pure checks on them, and applies only safe fixes. Begin in `examination.py`."""
