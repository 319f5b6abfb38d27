tosca_definitions_version: tosca_simple_yaml_1_0

description: A Tepui cluster with masters and load balancers, whose autoscaler creates agents on demand.

imports:
  - compute: compute.yaml
  - tepui: types.yaml

topology_template:
  inputs:
    package_url: {type: string, description: The URL of the deb or rpm.}
    ca_certificate: {type: string, description: "The cluster's CA, in PEM format."}
    ca_key: {type: string, description: "The CA's key, in PEM format."}
    mesos_password: {type: string, description: The password of admin on the masters.}
    marathon_password: {type: string, description: The password of admin in the service scheduler.}
    chronos_password: {type: string, description: The password of admin in the job scheduler.}
    master_secret: &random {type: string, description: "The output of `openssl rand -hex 32`, different for each secret."}
    agent_secret: *random
    balancer_secret: *random
    gossip_secret: *random
    master_num: {type: integer, default: 3, constraints: [valid_values: [1, 3, 5]]}
    master_cpus: {type: integer, default: 2}
    master_mem: {type: scalar-unit.size, default: 4 GB}
    playbook_url: {type: string, description: The URL of node.yml.}
    collection_url: {type: string, description: The URL of the collection's archive.}
    cloud: {type: map, description: "An entry of OpenStack's clouds.yaml, such as one with an application credential."}
    slave_flags: {type: list, description: "Flags of `openstack server create`: the image, the flavor and the masters' network."}
    slave_resources: {type: string, description: "What an agent of that flavor offers, such as cpus:4;mem:7168;disk:30000."}
    slave_min: {type: integer, default: 0}
    slave_max: {type: integer, default: 10}
    spare: {type: list, default: [], description: "The capacity to keep free for frameworks that report no demand."}
    lb_num: {type: integer, default: 2}
    role_variables: {type: map, default: {}, description: Further variables of the Ansible roles.}

  node_templates:
    mesos_master:
      type: tosca.nodes.tepui.MesosMaster
      properties:
        <<: &common
          package_url: {get_input: package_url}
          ca_certificate: {get_input: ca_certificate}
          ca_key: {get_input: ca_key}
          gossip_secret: {get_input: gossip_secret}
          role_variables: {get_input: role_variables}
        mesos_masters_list: {get_attribute: [mesos_master_server, private_address]}
        # Balancers pass TLS connections through to the masters.
        certificate_names: {get_attribute: [mesos_lb_server, public_address]}
        mesos_password: {get_input: mesos_password}
        marathon_password: {get_input: marathon_password}
        chronos_password: {get_input: chronos_password}
        master_secret: {get_input: master_secret}
        agent_secret: {get_input: agent_secret}
        balancer_secret: {get_input: balancer_secret}
      requirements:
        - host: mesos_master_server

    autoscaler:
      type: tosca.nodes.tepui.Autoscaler
      properties:
        <<: *common
        master_ips: {get_attribute: [mesos_master_server, private_address]}
        master_secret: {get_input: master_secret}
        agent_secret: {get_input: agent_secret}
        playbook_url: {get_input: playbook_url}
        collection_url: {get_input: collection_url}
        cloud: {get_input: cloud}
        server_flags: {get_input: slave_flags}
        resources: {get_input: slave_resources}
        min_instances: {get_input: slave_min}
        max_instances: {get_input: slave_max}
        spare: {get_input: spare}
      requirements:
        - host: mesos_master_server
        - dependency: mesos_master

    mesos_load_balancer:
      type: tosca.nodes.tepui.MesosLoadBalancer
      properties:
        <<: *common
        master_ips: {get_attribute: [mesos_master_server, private_address]}
        certificate_names: {get_attribute: [mesos_lb_server, public_address]}
        balancer_secret: {get_input: balancer_secret}
      requirements:
        - host: mesos_lb_server
        - dependency: mesos_master

    mesos_master_server:
      type: tosca.nodes.indigo.Compute
      capabilities:
        scalable: {properties: {count: {get_input: master_num}}}
        host: {properties: {num_cpus: {get_input: master_cpus}, mem_size: {get_input: master_mem}}}
        os: &os {properties: {type: linux, distribution: debian, version: 12}}

    mesos_lb_server:
      type: tosca.nodes.indigo.Compute
      capabilities:
        endpoint:
          properties:
            network_name: PUBLIC
            ports:
              http: {protocol: tcp, source: 80}
              https: {protocol: tcp, source: 443}
              mesos: {protocol: tcp, source: 5050}
              marathon: {protocol: tcp, source: 8443}
              chronos: {protocol: tcp, source: 4443}
              services: {protocol: tcp, source_range: [10000, 20000]}
        scalable: {properties: {count: {get_input: lb_num}}}
        host: {properties: {num_cpus: 1, mem_size: 2 GB}}
        os: *os

  outputs:
    mesos_lb_ips:
      value: {get_attribute: [mesos_lb_server, public_address]}
    mesos_master_ips:
      value: {get_attribute: [mesos_master_server, private_address]}
    mesos_endpoint:
      value: {concat: ['https://', {get_attribute: [mesos_lb_server, public_address, 0]}, ':5050']}
    marathon_endpoint:
      value: {concat: ['https://', {get_attribute: [mesos_lb_server, public_address, 0]}, ':8443']}
    chronos_endpoint:
      value: {concat: ['https://', {get_attribute: [mesos_lb_server, public_address, 0]}, ':4443']}
