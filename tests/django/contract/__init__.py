"""A Django project with a third database in addition to the kit's two, for comparison with plain Django."""
