# The stand-ins that ../images.sh builds.
FROM shop-servers AS python
COPY --from=shop-busybox /bin /bin

FROM python AS redis
CMD ["redis-server"]

FROM python AS nginx
COPY nginx.conf /etc/nginx/
STOPSIGNAL SIGQUIT
CMD ["nginx", "-e", "stderr", "-c", "/etc/nginx/nginx.conf"]

FROM python AS postgres
COPY docker-entrypoint.sh /usr/local/bin/
ENV PGDATA=/var/lib/postgresql/data
VOLUME /var/lib/postgresql/data
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
