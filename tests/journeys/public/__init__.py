"""Public Compose stacks, with stand-ins for their applications."""
