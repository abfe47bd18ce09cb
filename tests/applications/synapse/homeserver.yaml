# A server for its own clients: it contacts no other. start.sh adds the database.
server_name: example.test
signing_key_path: /data/signing.key
media_store_path: /data/media
listeners:
  - port: 8008
    type: http
    bind_addresses: [0.0.0.0]
    resources:
      - names: [client]
report_stats: false
federation_domain_whitelist: []
trusted_key_servers: []
enable_registration: true
enable_registration_without_verification: true
rc_message: {per_second: 1000, burst_count: 1000}
