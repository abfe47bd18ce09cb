# Stand-in for the python image on which releases up to 0.6.0 build their guard. Debian 13 has that version, 3.13.
FROM debian:trixie-slim
LABEL org.haop.test-double="true"

# No pinned versions (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends python3 python3-pip; \
    rm -rf /var/lib/apt/lists/*; \
    ln -s python3 /usr/bin/python

# Whom the machine trusts that builds this; pip is not told that the system's packages are not its own.
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
ENV PIP_CERT=/etc/ssl/certs/ca-certificates.crt PIP_BREAK_SYSTEM_PACKAGES=1
CMD ["python3"]
