heat_template_version: 2018-08-31

description: A Tepui cluster with masters, agents, and two load balancers behind a virtual IP.

parameters:
  ssh_key_name: {type: string}
  network: {type: string, description: A network with one IPv4 subnet.}
  server_image: {type: string, description: An image with Heat's agents and their ansible hook.}
  master_flavor: {type: string, default: m1.medium}
  number_of_masters: {type: number, default: 3, immutable: true, constraints: [allowed_values: [1, 3, 5]]}
  slave_flavor: {type: string, default: m1.small}
  number_of_slaves: {type: number, default: 4, constraints: [range: {min: 0}]}
  loadbalancer_flavor: {type: string, default: m1.small}
  mesos_username: {type: string, default: admin}
  mesos_password: &password {type: string, hidden: true, constraints: [length: {min: 1}]}
  marathon_username: {type: string, default: admin}
  marathon_password: *password
  chronos_username: {type: string, default: admin}
  chronos_password: *password
  package_url: {type: string, description: The URL of the deb or rpm.}
  collection_url: {type: string, description: The URL of the archive of the Ansible collection tepui.cluster.}
  ca_certificate: {type: string, description: "The cluster's CA, in PEM format."}
  ca_key: {type: string, hidden: true, description: "The CA's key, with which each server signs its certificate."}
  allowed_cidr: {type: string, default: 0.0.0.0/0, description: The clients that may reach SSH and the APIs.}
  role_variables: {type: json, default: {}, hidden: true, description: Further variables of the Ansible roles.}

resources:
  master_secret: &secret {type: OS::Heat::RandomString, properties: {length: 48}}
  agent_secret: *secret
  balancer_secret: *secret
  gossip_secret: *secret

  secgroup_base:
    type: OS::Neutron::SecurityGroup
    properties:
      description: SSH, and all traffic inside the cluster
      rules:
        - {remote_mode: remote_group_id}
        - {protocol: tcp, port_range_min: 22, port_range_max: 22, remote_ip_prefix: {get_param: allowed_cidr}}

  secgroup_mesos:
    type: OS::Neutron::SecurityGroup
    properties:
      description: The APIs of the masters and schedulers
      rules:
        - {protocol: tcp, port_range_min: 5050, port_range_max: 5050, remote_ip_prefix: {get_param: allowed_cidr}}
        - {protocol: tcp, port_range_min: 8443, port_range_max: 8443, remote_ip_prefix: {get_param: allowed_cidr}}
        - {protocol: tcp, port_range_min: 4443, port_range_max: 4443, remote_ip_prefix: {get_param: allowed_cidr}}

  secgroup_slaves:
    type: OS::Neutron::SecurityGroup
    properties:
      description: The API of the agents
      rules:
        - {protocol: tcp, port_range_min: 5051, port_range_max: 5051, remote_ip_prefix: {get_param: allowed_cidr}}

  secgroup_services:
    type: OS::Neutron::SecurityGroup
    properties:
      description: Virtual hosts and service ports
      rules:
        - {protocol: tcp, port_range_min: 80, port_range_max: 80}
        - {protocol: tcp, port_range_min: 443, port_range_max: 443}
        - {protocol: tcp, port_range_min: 10000, port_range_max: 20000}

  # Reserves the address that keepalived moves between the balancers.
  vip_port:
    type: OS::Neutron::Port
    properties:
      network: {get_param: network}

  mesos_masters:
    type: OS::Heat::ResourceGroup
    properties:
      count: {get_param: number_of_masters}
      resource_def:
        type: server.yaml
        properties:
          <<: &server
            image: {get_param: server_image}
            key_name: {get_param: ssh_key_name}
            network: {get_param: network}
            collection_url: {get_param: collection_url}
          flavor: {get_param: master_flavor}
          security_groups: [get_resource: secgroup_base, get_resource: secgroup_mesos]

  mesos_slaves:
    type: OS::Heat::ResourceGroup
    properties:
      count: {get_param: number_of_slaves}
      resource_def:
        type: server.yaml
        properties:
          <<: *server
          flavor: {get_param: slave_flavor}
          security_groups: [get_resource: secgroup_base, get_resource: secgroup_slaves]

  loadbalancers:
    type: OS::Heat::ResourceGroup
    properties:
      count: 2
      resource_def:
        type: server.yaml
        properties:
          <<: *server
          flavor: {get_param: loadbalancer_flavor}
          security_groups: [get_resource: secgroup_base, get_resource: secgroup_mesos, get_resource: secgroup_services]
          allowed_address_pairs: [ip_address: &vip {get_attr: [vip_port, fixed_ips, 0, ip_address]}]

  node_config:
    type: OS::Heat::SoftwareConfig
    properties:
      group: ansible
      config: {get_file: ../tosca/node.yml}

  master_deployment:
    type: OS::Heat::SoftwareDeploymentGroup
    update_policy: &one_at_a_time {rolling_update: {max_batch_size: 1}}
    properties:
      servers: {get_attr: [mesos_masters, refs_map]}
      config: {get_resource: node_config}
      input_values:
        <<: &node
          mesos_masters_list: {get_attr: [mesos_masters, address]}
          tepui_package: {get_param: package_url}
          tepui_ca_certificate: {get_param: ca_certificate}
          tepui_ca_key: {get_param: ca_key}
          tepui_gossip_secret: {get_attr: [gossip_secret, value]}
          enable_consul_sd: true
          role_variables: {get_param: role_variables}
        node_role: master
        # Balancers pass TLS connections through to the masters.
        tepui_certificate_names: [*vip]
        master_secret: {get_attr: [master_secret, value]}
        tepui_agent_secret: {get_attr: [agent_secret, value]}
        tepui_lb_secret: {get_attr: [balancer_secret, value]}
        mesos_username: {get_param: mesos_username}
        marathon_username: {get_param: marathon_username}
        chronos_username: {get_param: chronos_username}
        # This is how JSON tells Ansible not to evaluate a string as a template.
        mesos_password: {__ansible_unsafe: {get_param: mesos_password}}
        marathon_password: {__ansible_unsafe: {get_param: marathon_password}}
        chronos_password: {__ansible_unsafe: {get_param: chronos_password}}

  slave_deployment:
    type: OS::Heat::SoftwareDeploymentGroup
    depends_on: master_deployment
    properties:
      servers: {get_attr: [mesos_slaves, refs_map]}
      config: {get_resource: node_config}
      input_values:
        <<: *node
        node_role: agent
        mesos_username: {get_param: mesos_username}
        tepui_agent_secret: {get_attr: [agent_secret, value]}

  loadbalancer_deployment:
    type: OS::Heat::SoftwareDeploymentGroup
    depends_on: master_deployment
    update_policy: *one_at_a_time
    properties:
      servers: {get_attr: [loadbalancers, refs_map]}
      config: {get_resource: node_config}
      input_values:
        <<: *node
        node_role: balancer
        tepui_certificate_names: [*vip]
        tepui_lb_secret: {get_attr: [balancer_secret, value]}
        load_balancers_list: {get_attr: [loadbalancers, address]}
        keepalived_virtual_ip: *vip
        keepalived_unicast: true

outputs:
  virtual_ip:
    value: *vip
  master_ips:
    value: {get_attr: [mesos_masters, address]}
  mesos_endpoint:
    value: {str_replace: {template: "https://VIP:5050", params: {VIP: *vip}}}
  marathon_endpoint:
    value: {str_replace: {template: "https://VIP:8443", params: {VIP: *vip}}}
  chronos_endpoint:
    value: {str_replace: {template: "https://VIP:4443", params: {VIP: *vip}}}
