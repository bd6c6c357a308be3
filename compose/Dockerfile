# Builds the node image from a registry. `cargo xtask image build` builds the same image without a registry.
# Build from the repository's root: docker build -f compose/Dockerfile -t localhost/quorate-node:latest .
FROM docker.io/library/rust:1-bookworm AS build
WORKDIR /work
COPY . .
RUN cargo build --release --locked --bin quorate

# Both stages have the same Debian, because a program needs a C library at least as new as that of its build.
FROM docker.io/library/debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends busybox etcd-server etcd-client \
    && rm -rf /var/lib/apt/lists/* \
    && mkdir -p /etc/quorate /var/lib/quorate && echo "graph: site" >/etc/quorate/site.yaml
# Adds links for busybox's commands, but keeps existing programs of the same name.
RUN busybox --install -s /bin
COPY --from=build /work/target/release/quorate /usr/bin/quorate
LABEL dev.quorate.schema=1
STOPSIGNAL SIGTERM
CMD ["/bin/sh"]
