"""What a standby does not have: named before a promotion, or restored after it.

Begin with `findings.py`, which judges what `survey.py` finds. `statistics.py` restores autovacuum's counters.
"""
