# The program `process-hub`, run by an unprivileged user. Build it in the repository's root:
#
#   docker build --file deploy/Dockerfile --tag process-hub:0.1.0 .
#
# Docker kills a container 10 s after SIGTERM, which is less than a leave may take. An image cannot change that, so:
#
#   docker run --stop-timeout 70 process-hub:0.1.0 node --name n1 --leave-timeout 60

FROM rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo install --locked --path cli --features postgres,s3 --target-dir target --root /built \
    && .ci/licenses /built/licenses

FROM debian:bookworm-slim
# The stores of durable children need the public authorities. Debian drops old versions, so a pin would break the build.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates tini \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 65532 process-hub \
    && useradd --no-log-init --uid 65532 --gid 65532 --home-dir /var/lib/process-hub --shell /usr/sbin/nologin process-hub \
    && install -d -m 0700 -o 65532 -g 65532 /var/lib/process-hub /etc/process-hub
COPY --from=build /built/bin/process-hub /usr/local/bin/process-hub
COPY --from=build /built/licenses /usr/share/doc/process-hub
# Kubernetes can enforce `runAsNonRoot` only for a number.
USER 65532:65532
WORKDIR /var/lib/process-hub
EXPOSE 7401 7501
HEALTHCHECK --interval=5s --start-period=60s CMD ["process-hub", "ready"]
# tini reaps the processes that a child's program leaves behind, and passes signals to the node alone.
ENTRYPOINT ["tini", "--", "process-hub"]
CMD ["--help"]
