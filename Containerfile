# An image of the connector, from the static program that `./scripts/packaging/static.sh` builds:
#
#     podman build -t pangolin-connector .
#     podman run -d --restart always -v site:/var/lib/pangolin-connector pangolin-connector run INVITATION
#
# The volume keeps the credentials of the site, so that the connector continues with them after a restart.
FROM docker.io/library/debian:12-slim AS files
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates
RUN install -d -o 65532 -g 65532 -m 700 /files/var/lib/pangolin-connector && \
    install -D -m 644 /etc/ssl/certs/ca-certificates.crt /files/etc/ssl/certs/ca-certificates.crt

FROM scratch
COPY --from=files /files /
COPY target/static/pangolin-connector /usr/bin/pangolin-connector
ENV PANGOLIN_CREDENTIALS_FILE=/var/lib/pangolin-connector/credentials \
    PANGOLIN_KEY_FILE=/var/lib/pangolin-connector/key \
    PANGOLIN_STATUS_FILE=/var/lib/pangolin-connector/status.json
USER 65532:65532
VOLUME /var/lib/pangolin-connector
ENTRYPOINT ["/usr/bin/pangolin-connector"]
