"""The README's table "What survives what": the same faults and the same client in each deployment."""
