# No USER: Docker would drop the capability to bind port 53. The entry point drops root and keeps that.
FROM tepui/cli:latest
COPY --chown=65532:65532 empty /var/lib/tepui/dns
EXPOSE 53/udp 53 8123
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/libexec/tepui/healthcheck", "dns"]
ENTRYPOINT ["/usr/libexec/tepui/entrypoint", "dns"]
LABEL org.opencontainers.image.title="tepui-dns" \
      org.opencontainers.image.description="The DNS server of Tepui, a replacement for Mesos-DNS"
