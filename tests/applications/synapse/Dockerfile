# Synapse, a Matrix server: Python, with the driver psycopg2.
FROM python:3.15-slim

# No pinned versions (DL3013): the test is of the release that a user gets.
# hadolint ignore=DL3013
RUN pip install --quiet --no-cache-dir matrix-synapse psycopg2-binary

COPY homeserver.yaml start.sh /etc/synapse/
CMD ["/etc/synapse/start.sh"]
