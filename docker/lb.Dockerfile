# No USER: Docker would drop the capabilities for port 80 and the virtual IP. The entry point drops root and keeps them.
FROM tepui/cli:latest
COPY root /
COPY --chown=65532:65532 empty /var/lib/tepui/lb
EXPOSE 80 443 9090 9091
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/libexec/tepui/healthcheck", "lb"]
ENTRYPOINT ["/usr/libexec/tepui/entrypoint", "lb"]
LABEL org.opencontainers.image.title="tepui-lb" \
      org.opencontainers.image.description="The load balancer of Tepui, with HAProxy and keepalived"
