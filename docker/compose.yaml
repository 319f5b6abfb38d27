# A cluster on one host: three masters, three agents, both schedulers, DNS and a load balancer. It has no authentication,
# so it listens only on the host's loopback interface. Build the images first (`make images`), and see README.md.
#
#   docker compose -f docker/compose.yaml -p tepui up -d
#   docker compose -f docker/compose.yaml -p tepui run --rm cli agents
version: "3.8"

x-masters: &masters "--master=127.0.0.1:${TEPUI_MASTER_1:-5050},127.0.0.1:${TEPUI_MASTER_2:-5060},127.0.0.1:${TEPUI_MASTER_3:-5070}"
x-peers: &peers "--peers=127.0.0.1:${TEPUI_RAFT_1:-5052},127.0.0.1:${TEPUI_RAFT_2:-5062},127.0.0.1:${TEPUI_RAFT_3:-5072}"

x-server: &server
  network_mode: host
  restart: unless-stopped

x-master: &master
  <<: *server
  image: tepui/master:latest
  # Lets the threads that respond to other masters run at a higher priority on a busy host.
  cap_add: [SYS_NICE]

x-client: &client
  <<: *server
  depends_on: [master-1, master-2, master-3]

x-agent: &agent
  <<: *client
  image: tepui/agent:latest
  # Health checks enter the network namespace of a task's container.
  pid: host
  cap_add: [SYS_ADMIN, SYS_PTRACE]
  security_opt: ["apparmor=unconfined"]

services:
  master-1:
    <<: *master
    command: ["--ip=127.0.0.1", "--port=${TEPUI_MASTER_1:-5050}", "--raft_port=${TEPUI_RAFT_1:-5052}", *peers]
    volumes: ["master-1:/var/lib/tepui"]
  master-2:
    <<: *master
    command: ["--ip=127.0.0.1", "--port=${TEPUI_MASTER_2:-5060}", "--raft_port=${TEPUI_RAFT_2:-5062}", *peers]
    volumes: ["master-2:/var/lib/tepui"]
  master-3:
    <<: *master
    command: ["--ip=127.0.0.1", "--port=${TEPUI_MASTER_3:-5070}", "--raft_port=${TEPUI_RAFT_3:-5072}", *peers]
    volumes: ["master-3:/var/lib/tepui"]

  # An agent's work directory has the same path on the host and in the container, because the Docker engine mounts sandboxes
  # by host path. Its checkpoints name the cluster, so they are in a volume, which `down -v` removes with those of the masters.
  agent-1:
    <<: *agent
    environment: {HOST_SHARE: 1/3}
    command: ["--ip=127.0.0.1", "--port=${TEPUI_AGENT_1:-5051}", "--work_dir=${TEPUI_AGENTS:-/var/lib/tepui-agents}/1", *masters]
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "${TEPUI_AGENTS:-/var/lib/tepui-agents}/1:${TEPUI_AGENTS:-/var/lib/tepui-agents}/1"
      - "agent-1:${TEPUI_AGENTS:-/var/lib/tepui-agents}/1/meta"
  agent-2:
    <<: *agent
    environment: {HOST_SHARE: 2/3}
    command: ["--ip=127.0.0.1", "--port=${TEPUI_AGENT_2:-5061}", "--work_dir=${TEPUI_AGENTS:-/var/lib/tepui-agents}/2", *masters]
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "${TEPUI_AGENTS:-/var/lib/tepui-agents}/2:${TEPUI_AGENTS:-/var/lib/tepui-agents}/2"
      - "agent-2:${TEPUI_AGENTS:-/var/lib/tepui-agents}/2/meta"
  agent-3:
    <<: *agent
    environment: {HOST_SHARE: 3/3}
    command: ["--ip=127.0.0.1", "--port=${TEPUI_AGENT_3:-5071}", "--work_dir=${TEPUI_AGENTS:-/var/lib/tepui-agents}/3", *masters]
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "${TEPUI_AGENTS:-/var/lib/tepui-agents}/3:${TEPUI_AGENTS:-/var/lib/tepui-agents}/3"
      - "agent-3:${TEPUI_AGENTS:-/var/lib/tepui-agents}/3/meta"

  marathon:
    <<: *client
    image: tepui/marathon:latest
    command: ["--http_port=${TEPUI_MARATHON_PORT:-8080}", *masters]
  chronos:
    <<: *client
    image: tepui/chronos:latest
    command: ["--http_port=${TEPUI_CHRONOS_PORT:-4400}", *masters]
  dns:
    <<: *client
    image: tepui/dns:latest
    command: ["--listen=127.0.0.1", "--port=${TEPUI_DNS_PORT:-8053}", "--http_port=${TEPUI_DNS_API_PORT:-8123}", *masters]
  lb:
    <<: *client
    image: tepui/lb:latest
    init: true
    command:
      - "--bind=127.0.0.1"
      - "--http_port=${TEPUI_LB_HTTP_PORT:-8000}"
      - "--https_port=${TEPUI_LB_HTTPS_PORT:-8443}"
      - "--stats_port=${TEPUI_LB_STATS_PORT:-9090}"
      - "--appid_port=${TEPUI_LB_APPID_PORT:-9091}"
      - *masters

  cli:
    image: tepui/cli:latest
    network_mode: host
    entrypoint: ["/usr/bin/tepui", *masters]
    command: ["agents"]
    profiles: [tools]

volumes:
  master-1:
  master-2:
  master-3:
  agent-1:
  agent-2:
  agent-3:
