# Stand-ins for official images, which ../images.sh builds. They keep the originals' habits: they start as root, take
# over their data with chown, change their user with gosu, listen on their usual ports, and declare a VOLUME.
# Like the originals, only redis and the notebook have a WORKDIR.
FROM scratch AS busybox
COPY busybox /
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir -p /root /tmp /var /usr/bin && chmod 1777 /tmp && ln -s /bin/env /usr/bin/env \
    && printf '%s\n' root:x:0:0::/root:/bin/sh nobody:x:65534:65534::/nonexistent:/bin/false >/etc/passwd \
    && printf '%s\n' root:x:0: nogroup:x:65534: >/etc/group
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
CMD ["sh"]

FROM busybox AS debian
COPY debian /
RUN mkdir -p /run /usr/local/bin && ln -s /run /var/run
CMD ["bash"]

FROM debian AS nginx
COPY nginx /
COPY nginx.conf /etc/nginx/
COPY default.conf /etc/nginx/conf.d/
COPY nginx-entrypoint.sh /docker-entrypoint.sh
RUN echo nginx:x:101:101::/nonexistent:/bin/false >>/etc/passwd && echo nginx:x:101: >>/etc/group \
    && mkdir -p /usr/share/nginx/html /var/cache/nginx /var/log/nginx \
    && echo '<h1>Welcome to nginx!</h1>' >/usr/share/nginx/html/index.html \
    && ln -s /dev/stdout /var/log/nginx/access.log && ln -s /dev/stderr /var/log/nginx/error.log
EXPOSE 80
STOPSIGNAL SIGQUIT
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["nginx", "-g", "daemon off;"]

FROM debian AS postgres
COPY postgres /
COPY postgres-entrypoint.sh /usr/local/bin/docker-entrypoint.sh
RUN echo postgres:x:999:999::/var/lib/postgresql:/bin/bash >>/etc/passwd && echo postgres:x:999: >>/etc/group \
    && ln -s /usr/lib/postgresql/*/bin/* /usr/bin \
    && mkdir -p /var/lib/postgresql \
    && mkdir -m 1777 /var/lib/postgresql/data /run/postgresql && chown -R postgres:postgres /var/lib/postgresql /run/postgresql \
    && sed -i "s/^#listen_addresses.*/listen_addresses = '*'/" /usr/share/postgresql/*/postgresql.conf.sample
ENV PGDATA=/var/lib/postgresql/data
VOLUME /var/lib/postgresql/data
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]

FROM debian AS redis
COPY redis /
COPY redis-entrypoint.sh /usr/local/bin/docker-entrypoint.sh
RUN echo redis:x:999:999::/home/redis:/bin/sh >>/etc/passwd && echo redis:x:999: >>/etc/group \
    && mkdir /data && chown redis:redis /data
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server", "--protected-mode", "no"]

# Unlike the others, this one starts as its own user.
FROM busybox AS pytorch-notebook
COPY notebook/usr /usr
COPY notebook/lib /lib
COPY notebook/lib64 /lib64
RUN echo jovyan:x:1000:100::/home/jovyan:/bin/sh >>/etc/passwd && echo users:x:100: >>/etc/group \
    && mkdir -p /home/jovyan/work && chown -R 1000:100 /home/jovyan
USER 1000
ENV HOME=/home/jovyan
WORKDIR /home/jovyan
EXPOSE 8888
CMD ["jupyter-notebook", "--ip=0.0.0.0", "--no-browser"]
