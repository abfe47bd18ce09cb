"""The application's side: the sidecars `[web]` and `[redis]` (begin with `config.py`), and the demo application."""
