"""The program of the temporary container that runs restic. Begin with `__main__`."""
