"""Further keys for the service of an adopted shop."""

import psycopg

from tests.steps.adoption.shop import ROWS

RESTART = "    restart: always\n"


def add_keys(stack, text):
    stack.edit(RESTART, RESTART + text)


def publish_port_of_db1(stack):
    port = stack.cluster.project.spec.node("db1").port
    add_keys(stack, f'    ports: ["127.0.0.1:{port}:5432"]\n')
    return port


def rows_at(port):
    with psycopg.connect(host="127.0.0.1", port=port, user="shop", password="secret") as connection:
        return connection.execute(ROWS).fetchone()[0]
