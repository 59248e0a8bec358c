# The image of a node, with the chaos runner. Build it in the repository's root: docker build -f deploy/Dockerfile -t duolog:local .
ARG BASE_IMAGE=docker.io/library/debian:13.8-slim
ARG RUST_IMAGE=docker.io/library/rust:1.100.1-slim-trixie
ARG MICROMAMBA_IMAGE=docker.io/mambaorg/micromamba:2.3.2

FROM ${MICROMAMBA_IMAGE} AS micromamba

FROM ${RUST_IMAGE} AS build
# With micromamba, xtask downloads Node.js, and RocksDB instead of compiling it.
COPY --from=micromamba /bin/micromamba /usr/local/bin/micromamba
# Debian drops superseded versions, so pinned ones would break the build.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends g++ libclang-dev libssl-dev make patchelf pkg-config \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# Duolog's own crates are always rebuilt. The cached ones may be from a checkout with newer files.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/root,sharing=locked \
    find crates chaos-tests -type f -exec touch {} + \
    && CARGO_TARGET_DIR=/root/target cargo xtask dist \
    && mkdir /out \
    && tar -xzf dist/duolog-*.tar.gz -C /out --strip-components=1

# With `--build-context programs=DIR`, an unpacked archive replaces this stage, and nothing is compiled.
FROM scratch AS programs
COPY --from=build /out /

FROM ${BASE_IMAGE} AS certificates
# hadolint ignore=DL3008,DL3009
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates

FROM ${BASE_IMAGE}
# A new named volume takes the owner and mode of its directory in the image.
RUN groupadd --gid 10001 duolog \
    && useradd --uid 10001 --gid 10001 --no-log-init --home-dir /var/lib/duolog --shell /usr/sbin/nologin duolog \
    && install -d -o duolog -g duolog -m 700 /var/lib/duolog /var/backups/duolog /etc/duolog/tls
# For a bucket in a cloud, and for an https:// address in auth.oauth_jwks_url.
COPY --from=certificates /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=programs /bin /usr/local/bin
COPY --from=programs /lib /usr/local/lib
COPY --from=programs /share /usr/local/share
ARG VERSION
ARG REVISION
ARG SOURCE
LABEL org.opencontainers.image.title="Duolog" \
    org.opencontainers.image.description="A message broker for Kafka and RocketMQ clients" \
    org.opencontainers.image.licenses="Apache-2.0" \
    org.opencontainers.image.version="${VERSION}" \
    org.opencontainers.image.revision="${REVISION}" \
    org.opencontainers.image.source="${SOURCE}"
# The data is below the mount point, whose mode and lost+found belong to the volume.
ENV DUOLOG_DATA_DIR=/var/lib/duolog/data \
    DUOLOG_LISTEN_KAFKA=0.0.0.0:9092 \
    DUOLOG_LISTEN_ROCKETMQ=0.0.0.0:8081 \
    DUOLOG_LISTEN_REMOTING=0.0.0.0:9876 \
    DUOLOG_LISTEN_HTTP=0.0.0.0:8090 \
    DUOLOG_LISTEN_GRPC=0.0.0.0:7070 \
    DUOLOG_DEV_LISTEN=0.0.0.0
USER 10001:10001
# The remoting listener has three ports per broker group. podman would store a range as it is, which Docker Compose cannot parse.
EXPOSE 9092 8081 9876 9877 9878 9879 9880 9881 9882 9883 9884 9885 9886 9887 8090 7070
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["duolog", "ready"]
ENTRYPOINT ["duolog"]
# A single open node. `dev` runs three. A node of a cluster needs the command `start`.
CMD ["start", "--dev"]
