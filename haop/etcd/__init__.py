"""The client of etcd, and HTTPS with the cluster's certificates, which Patroni's REST API uses too."""
