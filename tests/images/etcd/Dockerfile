# Stand-in for etcd's own image, from Debian's packages: the program and its client where that image has them, and no
# more. As there, it has no shell. Debian has etcd 3.5.
FROM debian:forky-slim AS packages

# No pinned version (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# Word splitting (SC2046): the paths of the libraries. No pipefail (DL4006): without them etcd does not run below.
# hadolint ignore=DL3008,DL4006,SC2046
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends etcd-server etcd-client; \
    install -D -t /image/usr/local/bin /usr/bin/etcd /usr/bin/etcdctl; \
    cp --parents --dereference -t /image $(ldd /usr/bin/etcd | grep -o '/[^ ]*')

FROM scratch
LABEL org.haop.test-double="true"
COPY --from=packages /image /
RUN ["/usr/local/bin/etcd", "--version"]
CMD ["/usr/local/bin/etcd"]
