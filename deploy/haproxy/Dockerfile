# Debian's HAProxy with haproxy.cfg, for ../compose/haproxy.yaml.
ARG BASE_IMAGE=docker.io/library/debian:13.8-slim
FROM ${BASE_IMAGE}
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends haproxy \
    && rm -rf /var/lib/apt/lists/*
COPY --chmod=644 haproxy.cfg /etc/haproxy/
ENV RUN_AS=""
USER 10002:10002
CMD ["haproxy", "-W", "-db", "-f", "/etc/haproxy/haproxy.cfg"]
