"""Made-up values that several modules of tests share."""
