"""The configuration of a protected container."""

from dataclasses import replace

from haop.model.config.container import ContainerSpec
from haop.model.config.spec import ClusterSpec, NodeSpec

NODES = (NodeSpec("db1", 5432, "data"), NodeSpec("db2", 5433))
CLUSTER = ClusterSpec(name="shop", postgres=17, runtime="compose", database="a", owner="a", nodes=NODES, parameters={})
CONTAINER = replace(CLUSTER, runtime="container", nodes=(), container=ContainerSpec(name="db"))
