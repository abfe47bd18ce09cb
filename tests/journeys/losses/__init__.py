"""Random histories in which a stack with an offsite store loses its machine."""
