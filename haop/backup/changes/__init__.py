"""`haop backup changes`: finds the transactions in the archived WAL that may have been mistakes."""
