# Image that contains only the static program. It has no shell, libraries, credential plugins or certificates.
# Each kubeconfig contains the certificate authority of its cluster.
#
#   docker build --tag signpost:0.1.0 .                     builds the program in the image rust:1.95-bookworm
#   make image                                              builds the program outside the image; needs no registry
#   docker build --target ready --build-arg BINARY=FILE .   uses an existing static program in this directory
#
# `podman build` and `buildah build` accept the same arguments.

FROM scratch AS base
LABEL org.opencontainers.image.title="signpost" \
      org.opencontainers.image.description="Authoritative DNS server for federations of Kubernetes clusters" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="0.1.0"
# A numeric user, as in the chart. Kubernetes requires a number for runAsNonRoot.
USER 65532:65532
# Ports for DNS (8053) and the admin address (8055). Ports above 1023 need no capability.
EXPOSE 8053/udp 8053/tcp 8055/tcp
ENTRYPOINT ["/signpost"]

FROM base AS ready
ARG BINARY=target/image/signpost
COPY --chmod=755 ${BINARY} /signpost

FROM rust:1.95-bookworm AS build
WORKDIR /signpost
COPY . .
RUN make static

# The last stage is the default target.
FROM base AS signpost
COPY --from=build --chmod=755 /signpost/target/image/signpost /signpost
