"""How the tests are ordered, recorded and resumed. Begin with `plugin.py`."""
