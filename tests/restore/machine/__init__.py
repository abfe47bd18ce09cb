"""`haop restore --from`, on one Docker engine that forgets the lost stack."""
