"""The Compose project of the user's application."""
