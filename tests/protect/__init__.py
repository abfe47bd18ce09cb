"""`haop protect`."""
