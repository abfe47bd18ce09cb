"""The etcd client (`client.py`), and HTTPS with the cluster's certificates (`https.py`), also for Patroni's API."""
