"""A server with many stacks behind one proxy, for `haop protect --all`."""
