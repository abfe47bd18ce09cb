#!/bin/sh
# Synapse reads no environment: the database goes into a file of settings.
set -eu

cat > /data/database.yaml <<SETTINGS
database:
  name: psycopg2
  args: {host: "$POSTGRES_HOST", dbname: "$POSTGRES_DB", user: "$POSTGRES_USER", password: "$POSTGRES_PASSWORD"}
SETTINGS
set -- --config-path /etc/synapse/homeserver.yaml --config-path /data/database.yaml
[ -e /data/signing.key ] || generate_signing_key --output_file /data/signing.key
exec synapse_homeserver "$@"
