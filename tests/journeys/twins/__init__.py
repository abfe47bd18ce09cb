"""A generator of histories for copies of a stack: a plain, an adopted and a protected one."""
