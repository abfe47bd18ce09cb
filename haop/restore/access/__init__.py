"""Lets the application log in after a whole restore, and names the passwords, rules and settings that differ.

Begin with `review.py`, which compares the recovered data with today's. `feature.py` then sets the passwords that
`passwords.py` has chosen, and `trial.py` logs in as the application does.
"""
