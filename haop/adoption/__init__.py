"""`haop adopt`: an existing container becomes a cluster. `plan` decides, `adopt` does it, `undo` takes it back."""
