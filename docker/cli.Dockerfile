# The command-line client, and the base of every other image. scripts/images.sh lays out the build context.
FROM scratch
COPY system /
COPY tepui /
ARG VERSION
ARG REVISION
ENV PATH=/usr/bin:/bin
ENTRYPOINT ["/usr/bin/tepui"]
LABEL org.opencontainers.image.title="tepui-cli" \
      org.opencontainers.image.description="The command-line client of Tepui" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION" \
      org.opencontainers.image.licenses="Apache-2.0"
