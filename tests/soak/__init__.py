"""Random fault histories on real servers: a seed determines the events, and only invariants judge the result."""
