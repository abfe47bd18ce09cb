# The service "offsite": Python for haop's program, and rclone from its own image, because Debian's is years older.
ARG RCLONE=rclone/rclone:1

# hadolint ignore=DL3006
FROM $RCLONE AS rclone
# hadolint ignore=DL3002
USER 0
# An image of the user's may have rclone in another folder, and may trust further certificates.
RUN mkdir /found && cp "$(command -v rclone)" /found/rclone && { cat /etc/ssl/certs/ca-certificates.crt >/found/trusted || true; }

# The guard's image has the same base, so a machine pulls it once.
FROM python:3.15-slim-trixie
COPY --from=rclone /found/rclone /usr/local/bin/
COPY --from=rclone /found/trusted /etc/ssl/certs/rclone-image.pem
# An rclone that needs other files of its image fails here, and not later in the service.
# The base has no bytecode, and each temporary container would compile these modules again.
RUN rclone version && python3 -c 'import concurrent.futures.thread, dataclasses, datetime, gzip, hashlib, json, pathlib, runpy, subprocess, tempfile, typing'
