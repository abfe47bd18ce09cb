"""A project's own database backend, derived from the kit's."""
