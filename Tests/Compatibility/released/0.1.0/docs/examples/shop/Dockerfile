FROM swift:6.3.1-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends \
      librabbitmq-dev libpq-dev libcurl4-openssl-dev libssl-dev zlib1g-dev libxml2-dev pkg-config
WORKDIR /build
COPY Package.* ./
COPY Orders/Package.swift Orders/
COPY Orders/Sources Orders/Sources
COPY Orders/Tests Orders/Tests
COPY Sources Sources
RUN swift build -c release --product shop-worker && cp .build/release/shop-worker /shop-worker

FROM swift:6.3.1-bookworm-slim
RUN apt-get update && apt-get install --yes --no-install-recommends librabbitmq4 libpq5 libcurl4 curl
COPY --from=build /shop-worker /usr/local/bin/
USER nobody
ENV GAIA_ADMIN_LISTEN=9464
HEALTHCHECK CMD ["curl", "--fail", "--silent", "http://127.0.0.1:9464/readyz"]
CMD ["shop-worker"]
