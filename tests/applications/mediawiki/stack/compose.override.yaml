# What differs on this machine.
services:
  app:
    ports:
      - 127.0.0.1::80
  db:
    shm_size: 128mb
