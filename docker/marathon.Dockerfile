# No VOLUME: the masters store the state.
FROM tepui/cli:latest
# As with an image that runs as root; the default would be this image's user, which the agents do not have.
ENV TEPUI_ELSE_MESOS_USER=root
USER 65532:65532
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/libexec/tepui/healthcheck", "marathon"]
ENTRYPOINT ["/usr/libexec/tepui/entrypoint", "marathon"]
LABEL org.opencontainers.image.title="tepui-marathon" \
      org.opencontainers.image.description="The service scheduler of Tepui, with the Marathon API"
