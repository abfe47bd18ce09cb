"""The application's side: the sidecars `[web]` and `[redis]`, and the demo application."""
