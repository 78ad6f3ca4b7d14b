# DOCKER_BUILDKIT=1 docker build -f cluster/package/Dockerfile -t gamay .
# docker run -d --name gamay --network host -v gamay:/var/lib/gamay gamay
#
# A node listens on one address, by default loopback: only with the host's network can anything outside of the
# container ask it. Options of `gamay start` go after the image's name, behind `start --data-dir /var/lib/gamay`.
# To join a cluster, add `--listen ADDRESS` there and pass `--env GAMAY_JOIN_TOKEN` to docker.

# The version that perf/profiles is for.
FROM rust:1.100.1-bookworm AS build
COPY --from=node:26-bookworm /usr/local /usr/local
WORKDIR /gamay
COPY . .
RUN CARGO_TARGET_DIR=/target make deb && mv /target/debian/gamay_*.deb /gamay.deb

FROM debian:bookworm-slim
RUN --mount=type=bind,from=build,source=/gamay.deb,target=/mnt/gamay.deb \
    apt-get update && apt-get install -y --no-install-recommends /mnt/gamay.deb ca-certificates && rm -rf /var/lib/apt/lists/* && \
    groupadd --system --non-unique --gid 999 gamay && \
    useradd --system --non-unique --uid 999 --gid 999 --create-home --home-dir /var/lib/gamay gamay
# Kubernetes can verify runAsNonRoot only for a number. Existing volumes belong to this one.
USER 999
VOLUME /var/lib/gamay
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["gamay", "health", "--data-dir", "/var/lib/gamay"]
ENTRYPOINT ["gamay"]
CMD ["start", "--data-dir", "/var/lib/gamay"]
