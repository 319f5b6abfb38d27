# Runs as root, and starts tasks on the host's Docker engine. README.md lists the mounts and capabilities.
FROM tepui/cli:latest
ENV TEPUI_ELSE_WORK_DIR=/var/lib/tepui-agent
VOLUME /var/lib/tepui-agent
EXPOSE 5051
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/libexec/tepui/healthcheck", "agent"]
ENTRYPOINT ["/usr/libexec/tepui/entrypoint", "agent"]
LABEL org.opencontainers.image.title="tepui-agent" \
      org.opencontainers.image.description="The Tepui agent, a replacement for the Mesos agent"
