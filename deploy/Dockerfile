# docker build -f deploy/Dockerfile -t horolog .
# The full Rust image has what the build needs: Perl, Python, make, g++ and zlib. `slim` does not.
FROM rust:1-bookworm AS build
WORKDIR /src
COPY . .
RUN deploy/release program && deploy/package/notices target/package/root/usr/share/doc/horolog

# The binary embeds its time zone data. `root` also holds the licences, and a CA bundle, which bridges need for TLS.
FROM scratch
COPY --from=build /src/target/package/root /
COPY --from=build --chown=10001:10001 /src/target/package/data /data
# /data is the only writable directory.
ENV PATH=/usr/local/bin TMPDIR=/data
USER 10001:10001
VOLUME /data
EXPOSE 7400 7500
# On SIGTERM the node transfers leadership and waits for deliveries in flight. Allow 30 s.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/horolog"]
CMD ["--help"]
