"""The override file of an adopted stack, also as earlier releases wrote it."""

import re
from dataclasses import replace

from haop.addons.endpoint import adopted_service
from haop.application import markers, override_text
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.core.project import rendering
from haop.model.config.spec import ClusterSpec
from tests.observed import haop_toml
from tests.unit.samples.hosts import document

OVER_HOSTS_BY_0_3 = """\
# >>> haop adopt
# The database runs in the cluster of hosts/haop.toml, and the service db leads to its primary.
# To get the single container back: haop move --back; haop adopt --undo
services:
  "db":
    extends: { file: "hosts/stack/endpoint/service.yaml", service: endpoint }
    # networks: [default, haop-cluster]
    volumes: ["haop-empty:/data"] # in place of the data, which only the nodes may open
    labels: { io.haop.adopted: &adopted "app" } # no other project of these files gets this database
    environment: { HAOP_ADOPTED: *adopted, HAOP_PROJECT: "${COMPOSE_PROJECT_NAME:-}" }
# networks:
  # haop-cluster: { name: shop, external: true }
volumes:
  haop-empty: {}
  haop-files: { name: haop-endpoint-shop, external: true }
# <<< haop adopt
"""
ON_ONE_MACHINE_BY_0_3 = re.sub(
    r"# (?=networks|haop-cluster)|  haop-files.*\n|haop move --back; ", "", OVER_HOSTS_BY_0_3
).replace("hosts/", "haop/")


def spec(name="shop", *, over_hosts=False, endpoint="", image="postgres:17"):
    hosts = document(
        "h1", "h2", "h3", more=f'[compose]\nimage = "{image}"\n[endpoint]\nservice = "db"\nreplica_port = 0\n{endpoint}'
    )
    found = replace(ClusterSpec.from_toml(hosts), name=name)
    return found if over_hosts else haop_toml(name=name, compose=found.compose, endpoint=found.endpoint)


def rendered(folder="haop", cluster="shop"):
    values = {"service": "db", "project": "app", "mount": "/data", "variables": {}, "on_default": True}
    values |= {"keys": adopted_service.KEYS, "entries": override_text.entries(spec(cluster))}
    frame = {"heading": override_text.heading(folder, "db"), "end": markers.END}
    text = rendering.override({**values, **frame, "folder": folder, "cluster": cluster})
    return override_text.for_cluster(text, spec(cluster), None)


def written(folder, text):
    file = folder / "compose.override.yaml"
    file.write_bytes(text.encode())
    application = ComposeProject(name="app", folder=str(folder), files=[str(file)])
    return Override(project=application, service="db", file=str(file), copy=None, text=text)
