"""`haop restore machine`, on one Docker engine that forgets the lost stack."""
