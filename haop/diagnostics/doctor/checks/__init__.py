"""The checks of `haop doctor`: pure functions of the facts, each with a case in tests/unit/test_doctor.py."""
