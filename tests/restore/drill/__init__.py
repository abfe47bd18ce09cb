"""The offsite drill."""
