"""The programs that run in containers (haop/agent/), with fakes for Docker, etcd, Patroni and pg_rewind."""
