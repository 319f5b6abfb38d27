---
# Uses the roles as playbooks for the indigo-dc roles do: in their order, with role parameters, and with their old values.
- name: Gather facts
  hosts: all

- name: Masters
  hosts: mesos_masters
  vars:
    docker_bridge_ip_cidr: 172.0.17.1/24
    consul_version: latest
    mesos_version: 1.5.0
    mesos_quorum: 1
    mesos_cluster_name: Indigo "Cluster" $HOME 100%
    mesos_master_work_dir: /var/lib/mesos
    mesos_log_dir: /var/log/mesos
  roles:
    - {role: tepui.cluster.consul, consul_mode: server}
    - {role: tepui.cluster.mesos, mesos_install_mode: master}
    - {role: tepui.cluster.marathon, marathon_version: 1.5.6, marathon_enable_features: secrets, marathon_enable_external_volumes: "True"}
    - {role: tepui.cluster.chronos, chronos_version: 3.0.2_gpu, chronos_enable_ssl: false, chronos_password: 12345}

- name: Agents
  hosts: mesos_slaves
  vars:
    docker_bridge_ip_cidr: 172.0.17.1/24
  roles:
    - {role: tepui.cluster.consul, consul_mode: agent}
    - {role: tepui.cluster.mesos, mesos_install_mode: slave, mesos_slave_work_dir: /var/lib/mesos, mesos_enable_dvdi_mod: true}

- name: Balancers
  hosts: load_balancers
  vars:
    docker_bridge_ip: 172.0.17.1
  roles:
    - {role: tepui.cluster.consul, consul_mode: agent}
    - {role: tepui.cluster.haproxy_consul, marathon_lb_auth_creds: "{{ marathon_username }}:{{ marathon_password }}"}
    - {role: tepui.cluster.keepalived}
