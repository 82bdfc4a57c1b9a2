# docs/operations/containers.md says how to run this image.
FROM rust:1.95-bookworm AS build
# `release` builds in less than half the time, and its nodes need more CPU.
ARG PROFILE=dist
WORKDIR /src
# .dockerignore lets only the crates and their notices through.
COPY . .
RUN cargo build --locked --profile "$PROFILE" --bin coracle \
    && install -s "target/$PROFILE/coracle" /usr/local/bin/coracle
RUN deploy/notices/make.sh /notices && cp LICENSE /notices/

FROM debian:bookworm-slim
# A new volume gets the mode of /data, so a node with any user id can make its private folder there.
RUN useradd --uid 10001 --user-group --home-dir /data --no-create-home coracle \
    && install -d -o coracle -g coracle -m 1777 /data
# For backups to S3.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/share/doc/ca-certificates/copyright /usr/share/doc/ca-certificates/
COPY --from=build /notices/ /usr/share/doc/coracle/
COPY --from=build /usr/local/bin/coracle /usr/local/bin/coracle
USER 10001:10001
WORKDIR /data
VOLUME /data
ENV CORACLE_VOLUME=/data
# This folder is writable also under a read-only root.
ENV CORACLE_HEALTH_SOCKET=/dev/shm/coracle-health
# The plain port, the admin port, and the client and peer ports of core 0.
EXPOSE 6379 7379 17950 27950
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["coracle", "node", "health"]
ENTRYPOINT ["coracle"]
CMD ["node"]
