"""The records that the core reads or writes, with their types: one module for each subject."""
