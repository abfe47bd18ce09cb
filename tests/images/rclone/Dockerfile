# Stand-in for the official rclone image: rclone, and all other programs from BusyBox, as there.
# .ci/docker puts conda-forge's newest rclone beside this file.
FROM debian:bookworm-slim
LABEL org.haop.test-double="true"

# No pinned version (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008,DL4005
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends busybox; \
    rm -rf /var/lib/apt/lists/*; \
    mkdir /busybox; \
    busybox --install -s /busybox; \
    ln -sf /busybox/sh /bin/sh
COPY rclone /usr/local/bin/
ENV PATH=/busybox:/usr/local/bin:/usr/bin
ENTRYPOINT ["rclone"]
