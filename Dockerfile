# Run it with --security-opt seccomp=container/seccomp.json: the default profile forbids io_uring.
FROM rust:1.95-bookworm AS build
# `dist` takes more than twice as long to build, and its nodes need less CPU.
ARG PROFILE=release
WORKDIR /src
COPY . .
RUN cargo build --locked --profile "$PROFILE" --bin coracle \
    && install -s "target/$PROFILE/coracle" /usr/local/bin/coracle

FROM debian:bookworm-slim
RUN useradd --uid 10001 --user-group --home-dir /data --no-create-home coracle \
    && install -d -o coracle -g coracle -m 700 /data
# For backups to S3.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/local/bin/coracle /usr/local/bin/coracle
USER 10001:10001
VOLUME /data
# The plain port, the client and peer ports of core 0, and the admin port (container/coracle.toml).
EXPOSE 6379 7110 7210 7301 26379
ENTRYPOINT ["coracle"]
CMD ["--help"]
