# Images of GAIA Fleet: `gaia` has the program `gaia` (not `gaia-lab`) and HAProxy, and `browser` also has Chromium.
#
#     docker build -f docker/Dockerfile -t gaia-fleet .
#     docker build -f docker/Dockerfile --target browser -t gaia-fleet-browser .
#
# Layers that rarely change come first.

ARG SWIFT=6.3.1-bookworm
ARG DEBIAN=13.2-slim

FROM docker.io/library/swift:${SWIFT} AS build
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      librabbitmq-dev libpq-dev libcurl4-openssl-dev libssl-dev zlib1g-dev libxml2-dev pkg-config \
      libgoogle-perftools-dev libdw-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /build

# The build directory is a cache mount, because with a separate layer SwiftPM would compile the dependencies again after each
# change. The tests and one example are copied because Package.swift names them. Only debug information is stripped: profiles
# need the function names. Without SWIFT_DETERMINISTIC_HASHING, SwiftPM passes the traits in a random order, and so it often compiles
# all our modules again.
COPY Package.swift ./
COPY packaging/licenses packaging/
COPY Plugins Plugins
COPY Sources Sources
COPY Tests Tests
COPY docs/examples/export/Sources docs/examples/export/Sources
RUN --mount=type=cache,target=/build/.build,sharing=locked \
    SWIFT_DETERMINISTIC_HASHING=1 swift build -c release --explicit-target-dependency-import-check error --product gaia \
 && install -D .build/release/gaia /out/gaia \
 && strip --strip-debug /out/gaia \
 && packaging/licenses .build/checkouts swift /out/licenses

# Debian 13, because its librabbitmq 0.15 and libcurl 8.14 fix bugs of the older versions. The library names are the same as in
# the build image. The Helm chart's migration needs curl to store tokens.
FROM docker.io/library/debian:${DEBIAN} AS gaia
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get upgrade --yes \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      ca-certificates curl haproxy libcurl4t64 libpq5 libqrencode4 librabbitmq4 libssl3t64 libstdc++6 libxml2 tini zlib1g \
      libdw1t64 libgoogle-perftools4t64 libnss-wrapper \
 && rm -rf /var/lib/apt/lists/*
# For heap profiles. This gperftools is newer than that of the build, and may not let the program switch sampling on.
ENV TCMALLOC_SAMPLE_PARAMETER=2097152
# A fixed user id, so that you can set the owner of mounted files. A root can be at /srv/files. A new volume there belongs to this
# user, because the directory does.
RUN groupadd --gid 10001 gaia \
 && useradd --uid 10001 --gid gaia --comment 'GAIA Fleet' --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin gaia \
 && install -d -o gaia -g gaia /srv/files
COPY docker/health /usr/local/bin/gaia-health
COPY --from=build /out/gaia /usr/local/bin/gaia
COPY --from=build /out/licenses /usr/local/share/doc/gaia-fleet/licenses
COPY LICENSE /usr/local/share/doc/gaia-fleet/
# Fail the build if a library is missing.
RUN ! ldd /usr/local/bin/gaia | grep 'not found' && gaia --version

USER gaia
WORKDIR /srv/files
# For the health check. To make it reachable from outside the container, set a token (docs/how-to/monitoring.md).
ENV GAIA_ADMIN_LISTEN=9464
EXPOSE 8000 8080 8404 9464
# The script limits its own wait. On a busy machine, the engine can need many seconds to start it.
HEALTHCHECK --interval=10s --timeout=30s --start-period=60s --retries=3 CMD ["gaia-health"]
# Process 1 must reap orphaned processes of jobs and forward signals. tini does both.
ENTRYPOINT ["tini", "--", "gaia"]
CMD ["--help"]

FROM gaia AS browser
USER root
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      chromium chromium-headless-shell fonts-dejavu-core fonts-noto-core libnss3-tools \
 && rm -rf /var/lib/apt/lists/*
USER gaia

# The default target.
FROM gaia
