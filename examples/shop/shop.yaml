# The whole shop. docs/start/shop.md explains how to deploy and change it.
# Every task uses its host's network, listens on its agent's address, and finds the others by DNS.
id: /shop
apps:
  - id: db
    cpus: 0.5
    mem: 256
    cmd: exec docker-entrypoint.sh postgres -h "$HOST"
    container:
      type: MESOS
      docker: {image: "postgres:17"}
      volumes:
        - {containerPath: /var/lib/postgresql/data, mode: RW, persistent: {size: 1G}}
    portDefinitions: [{name: postgres, port: 31432}]
    requirePorts: true
    env:
      PGPORT: "31432"
      POSTGRES_PASSWORD: {secret: password}
    secrets:
      password: {source: shop/db-password}
    healthChecks: [{protocol: TCP, intervalSeconds: 2}]
    taskKillGracePeriodSeconds: 60

  - id: redis
    cpus: 0.1
    mem: 64
    args: [redis-server, /etc/shop-redis.conf]
    container:
      type: MESOS
      docker: {image: "redis:7.4"}
    portDefinitions: [{name: redis, port: 31379}]
    requirePorts: true
    files:
      - path: /etc/shop-redis.conf
        template: true
        content: |
          bind {{ env.HOST }}
          port {{ env.PORT0 }}
          requirepass {{ secrets.password | tojson }}
          save ""
    secrets:
      password: {source: shop/redis-password}
    healthChecks: [{protocol: TCP, intervalSeconds: 2}]
    # The new instance may need the old one's port.
    upgradeStrategy: {minimumHealthCapacity: 0, maximumOverCapacity: 0}

  - id: web
    instances: 3
    cpus: 0.2
    mem: 128
    user: nobody
    container:
      type: MESOS
      docker: {image: "shop-web:1"}
    dependencies: [/shop/db, /shop/redis]
    env:
      PGHOST: db.shop.marathon.mesos
      PGPORT: "31432"
      PGUSER: postgres
      PGPASSWORD: {secret: db}
      REDIS_URL: redis://redis.shop.marathon.mesos:31379
      REDIS_PASSWORD: {secret: redis}
    secrets:
      db: {source: shop/db-password}
      redis: {source: shop/redis-password}
    healthChecks: [{protocol: HTTP, path: /health, intervalSeconds: 2}]
    routes: [{host: shop.localhost, path: /api}]
    preDeploy: {cmd: python /app/app.py migrate}
    upgradeStrategy:
      canary: {instances: 1, weight: 25, promoteAfterSeconds: 20, minRequests: 20, maxErrorIncrease: 5}

  - id: storefront
    instances: 2
    cpus: 0.1
    mem: 64
    container:
      type: MESOS
      docker: {image: "nginx:1.30"}
    dependencies: [/shop/web]
    files:
      - {path: /etc/nginx/conf.d/default.conf, source: storefront/nginx.conf.j2, template: true}
      - {path: /usr/share/nginx/html/index.html, source: storefront/index.html}
    healthChecks: [{protocol: HTTP, path: /, intervalSeconds: 2}]
    routes: [{host: shop.localhost}]

  - id: etcd
    stateful: true
    instances: 3
    cpus: 0.2
    mem: 256
    args: [/usr/local/bin/etcd, --config-file, /etc/etcd.yaml]
    container:
      type: MESOS
      docker: {image: "quay.io/coreos/etcd:v3.5.17"}
      volumes:
        - {containerPath: /var/lib/etcd, mode: RW, persistent: {size: 512}}
    # The members use etcd's own ports, which agents do not offer, so each needs a host to itself.
    portDefinitions: []
    constraints: [[hostname, UNIQUE]]
    files:
      - {path: /etc/etcd.yaml, source: etcd.yaml.j2, template: true}
    # Without a quorum every member fails this check, and killing them would not help.
    healthChecks: [{protocol: HTTP, port: 2379, path: /health, intervalSeconds: 2, maxConsecutiveFailures: 0}]
---
name: shop-backup
schedule: "0 3 * * *"
command: pg_dump --format custom --file "/backups/$(date +%F).dump" && ls /backups
container:
  type: MESOS
  image: "postgres:17"
  # A directory of whichever host runs the job. On a cluster, mount shared storage there.
  volumes: [{hostPath: /var/backups/shop, containerPath: /backups}]
environmentVariables:
  - {name: PGHOST, value: db.shop.marathon.mesos}
  - {name: PGPORT, value: "31432"}
  - {name: PGUSER, value: postgres}
  - {name: PGPASSWORD, secret: shop/db-password}
