# No USER: the entry point drops root unless the data or the secrets belong to root.
FROM tepui/cli:latest
COPY --chown=65532:65532 empty /var/lib/tepui
ENV TEPUI_ELSE_WORK_DIR=/var/lib/tepui
VOLUME /var/lib/tepui
EXPOSE 5050 5052
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/libexec/tepui/healthcheck", "master"]
ENTRYPOINT ["/usr/libexec/tepui/entrypoint", "master"]
LABEL org.opencontainers.image.title="tepui-master" \
      org.opencontainers.image.description="The Tepui master, a replacement for the Mesos master"
