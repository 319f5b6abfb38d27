# No VOLUME: the masters store the state.
FROM tepui/cli:latest
USER 65532:65532
EXPOSE 4400
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/libexec/tepui/healthcheck", "chronos"]
ENTRYPOINT ["/usr/libexec/tepui/entrypoint", "chronos"]
LABEL org.opencontainers.image.title="tepui-chronos" \
      org.opencontainers.image.description="The job scheduler of Tepui, with the Chronos API"
