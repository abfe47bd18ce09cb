"""A generator of histories for two copies of a stack, one plain and one adopted."""
