# Three masters and three agents on the host network, so that addresses are the same inside
# and outside the containers. Build the images first: `make images`. Then:
#
#   docker compose -f docker/compose.yaml -p tepui up -d
#   docker compose -f docker/compose.yaml -p tepui run --rm cli agents
#
# The cluster tolerates the failure of any one master. Try `docker compose ... kill master-1`.
version: "3.8"

x-master: &master
  image: tepui/master:latest
  network_mode: host
  restart: unless-stopped
  # Lets the threads that respond to other masters run at a higher priority on a busy host.
  cap_add: [SYS_NICE]

x-agent: &agent
  image: tepui/agent:latest
  entrypoint: ["/usr/bin/tepui-agent"]
  network_mode: host
  pid: host
  depends_on: [master-1, master-2, master-3]
  restart: unless-stopped

services:
  master-1:
    <<: *master
    command:
      - "--ip=127.0.0.1"
      - "--port=${TEPUI_MASTER_1:-5050}"
      - "--raft_port=${TEPUI_RAFT_1:-5052}"
      - "--peers=127.0.0.1:${TEPUI_RAFT_1:-5052},127.0.0.1:${TEPUI_RAFT_2:-5062},127.0.0.1:${TEPUI_RAFT_3:-5072}"
    volumes: ["master-1:/var/lib/tepui"]
  master-2:
    <<: *master
    command:
      - "--ip=127.0.0.1"
      - "--port=${TEPUI_MASTER_2:-5060}"
      - "--raft_port=${TEPUI_RAFT_2:-5062}"
      - "--peers=127.0.0.1:${TEPUI_RAFT_1:-5052},127.0.0.1:${TEPUI_RAFT_2:-5062},127.0.0.1:${TEPUI_RAFT_3:-5072}"
    volumes: ["master-2:/var/lib/tepui"]
  master-3:
    <<: *master
    command:
      - "--ip=127.0.0.1"
      - "--port=${TEPUI_MASTER_3:-5070}"
      - "--raft_port=${TEPUI_RAFT_3:-5072}"
      - "--peers=127.0.0.1:${TEPUI_RAFT_1:-5052},127.0.0.1:${TEPUI_RAFT_2:-5062},127.0.0.1:${TEPUI_RAFT_3:-5072}"
    volumes: ["master-3:/var/lib/tepui"]

  # An agent's work directory has the same path on the host and in the container, because the
  # Docker engine mounts sandboxes by host path.
  agent-1:
    <<: *agent
    command:
      - "--ip=127.0.0.1"
      - "--port=${TEPUI_AGENT_1:-5051}"
      - "--master=127.0.0.1:${TEPUI_MASTER_1:-5050},127.0.0.1:${TEPUI_MASTER_2:-5060},127.0.0.1:${TEPUI_MASTER_3:-5070}"
      - "--work_dir=${TEPUI_AGENTS:-/var/lib/tepui-agents}/1"
      - "--containerizers=docker"
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "${TEPUI_AGENTS:-/var/lib/tepui-agents}/1:${TEPUI_AGENTS:-/var/lib/tepui-agents}/1"
  agent-2:
    <<: *agent
    command:
      - "--ip=127.0.0.1"
      - "--port=${TEPUI_AGENT_2:-5061}"
      - "--master=127.0.0.1:${TEPUI_MASTER_1:-5050},127.0.0.1:${TEPUI_MASTER_2:-5060},127.0.0.1:${TEPUI_MASTER_3:-5070}"
      - "--work_dir=${TEPUI_AGENTS:-/var/lib/tepui-agents}/2"
      - "--containerizers=docker"
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "${TEPUI_AGENTS:-/var/lib/tepui-agents}/2:${TEPUI_AGENTS:-/var/lib/tepui-agents}/2"
  agent-3:
    <<: *agent
    command:
      - "--ip=127.0.0.1"
      - "--port=${TEPUI_AGENT_3:-5071}"
      - "--master=127.0.0.1:${TEPUI_MASTER_1:-5050},127.0.0.1:${TEPUI_MASTER_2:-5060},127.0.0.1:${TEPUI_MASTER_3:-5070}"
      - "--work_dir=${TEPUI_AGENTS:-/var/lib/tepui-agents}/3"
      - "--containerizers=docker"
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "${TEPUI_AGENTS:-/var/lib/tepui-agents}/3:${TEPUI_AGENTS:-/var/lib/tepui-agents}/3"

  cli:
    image: tepui/cli:latest
    network_mode: host
    entrypoint: ["/usr/bin/tepui", "--master=127.0.0.1:${TEPUI_MASTER_1:-5050},127.0.0.1:${TEPUI_MASTER_2:-5060},127.0.0.1:${TEPUI_MASTER_3:-5070}"]
    command: ["agents"]
    profiles: [tools]

volumes:
  master-1:
  master-2:
  master-3:
