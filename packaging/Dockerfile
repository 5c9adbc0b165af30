# Build from the repository's root: docker build --file packaging/Dockerfile --tag quorate:local .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --release --bin quorate

FROM debian:bookworm-slim
# curl runs the health check, and backups to S3 need the certificates. A new volume gets the owner of its mount point.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates curl \
    && rm -r /var/lib/apt/lists \
    && useradd --uid 7400 --user-group --home-dir /var/lib/quorate quorate \
    && install --directory --owner quorate --group quorate --mode 700 /etc/quorate /var/lib/quorate
COPY --from=build /source/target/release/quorate /usr/local/bin/quorate
COPY packaging/configure-cluster /usr/local/bin/configure-cluster
# Kubernetes can verify `runAsNonRoot` only for a numeric user.
USER 7400:7400
ENV QUORATE_ENDPOINTS=http://127.0.0.1:7400
EXPOSE 2379 7400 7500
ENTRYPOINT ["quorate"]
CMD ["server", "--config", "/etc/quorate/quorate.toml"]
