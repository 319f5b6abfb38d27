# No EXPOSE: the bridge only opens connections.
FROM tepui/cli:latest
COPY --chown=65532:65532 empty /var/lib/tepui/consul
USER 65532:65532
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/libexec/tepui/healthcheck", "consul"]
ENTRYPOINT ["/usr/libexec/tepui/entrypoint", "consul"]
LABEL org.opencontainers.image.title="tepui-consul" \
      org.opencontainers.image.description="The Consul bridge of Tepui"
