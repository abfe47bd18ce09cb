# Stand-in for the official python image: `python` and `pip install` work, and no more is promised.
# Debian has no Python 3.15, so .ci/docker puts conda-forge's into the folder `python`.
FROM debian:trixie-slim
LABEL org.haop.test-double="true"

# Whom the machine trusts that builds this.
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY python /opt/python
# As in the official image, Python trusts the system's certificates, and Debian's programs come before those of conda-forge.
RUN set -eu; \
    ln -sf /etc/ssl/certs/ca-certificates.crt /opt/python/ssl/cacert.pem; \
    ln -s /opt/python/bin/python /opt/python/bin/python3 /opt/python/bin/pip /usr/local/bin/
ENV PATH=$PATH:/opt/python/bin PIP_CERT=/etc/ssl/certs/ca-certificates.crt
CMD ["python3"]
