---
- name: Configure Spark on the hosts that submit programs, and on the agents
  hosts: spark_clients:mesos_slaves
  become: true
  gather_facts: false
  roles:
    - role: tepui.cluster.spark
