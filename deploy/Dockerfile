# The image of one node. Build it in the repository's root: docker build -f deploy/Dockerfile -t duolog:local .
FROM mambaorg/micromamba:2 AS micromamba

FROM rust:1.95-slim-trixie AS build
# With micromamba, xtask downloads RocksDB instead of compiling it.
COPY --from=micromamba /bin/micromamba /usr/local/bin/micromamba
# Debian drops superseded versions, so pinned ones would break the build.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends g++ libclang-dev make nodejs npm patchelf \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# Duolog's own crates are always rebuilt. The cached ones may be from a checkout with newer files.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/root,sharing=locked \
    find crates chaos-tests -type f -exec touch {} + \
    && CARGO_TARGET_DIR=/root/target cargo xtask dist \
    && mkdir /out \
    && tar -xzf dist/duolog-*.tar.gz -C /out --strip-components=1 --exclude=duolog-chaos --exclude=systemd

FROM debian:trixie-slim
# A new named volume takes the owner and mode of its directory in the image.
RUN groupadd --gid 10001 duolog \
    && useradd --uid 10001 --gid 10001 --no-log-init --home-dir /var/lib/duolog --shell /usr/sbin/nologin duolog \
    && install -d -o duolog -g duolog -m 700 /var/lib/duolog /var/backups/duolog /etc/duolog/tls
# For a bucket in a cloud, and for an https:// address in auth.oauth_jwks_url.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out /usr/local
# The data is below the mount point, whose mode and lost+found belong to the volume.
ENV DUOLOG_DATA_DIR=/var/lib/duolog/data \
    DUOLOG_LISTEN_KAFKA=0.0.0.0:9092 \
    DUOLOG_LISTEN_ROCKETMQ=0.0.0.0:8081 \
    DUOLOG_LISTEN_REMOTING=0.0.0.0:9876 \
    DUOLOG_LISTEN_HTTP=0.0.0.0:8090 \
    DUOLOG_LISTEN_GRPC=0.0.0.0:7070
USER 10001:10001
# The remoting listener has three ports per broker group.
EXPOSE 9092 8081 9876-9887 8090 7070
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["duolog", "ready"]
ENTRYPOINT ["duolog"]
CMD ["start"]
