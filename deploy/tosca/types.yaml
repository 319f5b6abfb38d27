tosca_definitions_version: tosca_simple_yaml_1_0

description: Node types for a Tepui cluster. They have the properties of INDIGO's Mesos types, and add certificates and secrets.

dsl_definitions:
  # Orchestrators paste values into a playbook, where these characters would be read as YAML or Jinja.
  password: &password {type: string, constraints: [pattern: '[^"\\{|][^"\\{]*']}
  secret: &secret {type: string, constraints: [pattern: '[A-Za-z0-9+/=_-]{32,}']}
  addresses: &addresses {type: list, entry_schema: {type: string}}
  username: &username {type: string, default: admin}
  enabled: &enabled {type: boolean, default: true}
  disabled: &disabled {type: boolean, default: false}
  unsupported: &unsupported {type: boolean, default: false, constraints: [equal: false]}
  unused: &unused {type: string, required: false, description: Accepted for compatibility and not used.}
  artifacts: &artifacts
    collection:
      type: tosca.artifacts.AnsibleGalaxy.collection
      file: tepui-cluster-0.3.0.tar.gz

artifact_types:
  tosca.artifacts.AnsibleGalaxy.collection:
    derived_from: tosca.artifacts.Root

node_types:
  tosca.nodes.tepui.Node:
    derived_from: tosca.nodes.SoftwareComponent
    description: What all hosts of a cluster have in common.
    properties:
      package_url: {type: string, description: The URL of the deb or rpm.}
      ca_certificate: {type: string, description: "The cluster's CA, in PEM format."}
      ca_key: {type: string, description: "The CA's key, with which each host signs its certificate."}
      certificate_names: {<<: *addresses, default: [], description: "Further names and addresses for the certificate."}
      gossip_secret: *secret
      enable_consul_sd: *enabled
      hybrid: *unsupported
      role_variables: {type: map, default: {}, description: Further variables of the Ansible roles.}

  tosca.nodes.tepui.MesosMaster:
    derived_from: tosca.nodes.tepui.Node
    description: A master with both schedulers, DNS and a Consul server.
    properties:
      mesos_masters_list: *addresses
      mesos_authenticate_http: *enabled
      mesos_username: *username
      mesos_password: *password
      marathon_enable_ssl: *enabled
      marathon_username: *username
      marathon_password: *password
      enable_chronos: *enabled
      chronos_enable_ssl: *enabled
      chronos_username: *username
      chronos_password: {type: string, default: '', constraints: [pattern: '([^"\\{|][^"\\{]*)?']}
      enable_gpu_support: *disabled
      enable_nfs_share: *unsupported
      wn_ips: {<<: *unused, type: list, entry_schema: {type: string}}
      master_secret: *secret
      agent_secret: *secret
      balancer_secret: *secret
    artifacts: *artifacts
    interfaces:
      Standard:
        configure:
          implementation: node.yml
          inputs:
            <<: &common_inputs
              tepui_package: {get_property: [SELF, package_url]}
              tepui_ca_certificate: {get_property: [SELF, ca_certificate]}
              tepui_ca_key: {get_property: [SELF, ca_key]}
              tepui_certificate_names: {get_property: [SELF, certificate_names]}
              tepui_gossip_secret: {get_property: [SELF, gossip_secret]}
              enable_consul_sd: {get_property: [SELF, enable_consul_sd]}
              role_variables: {get_property: [SELF, role_variables]}
            node_role: master
            mesos_masters_list: {get_property: [SELF, mesos_masters_list]}
            mesos_authenticate_http: {get_property: [SELF, mesos_authenticate_http]}
            mesos_username: {get_property: [SELF, mesos_username]}
            mesos_password: {get_property: [SELF, mesos_password]}
            marathon_enable_ssl: {get_property: [SELF, marathon_enable_ssl]}
            marathon_username: {get_property: [SELF, marathon_username]}
            marathon_password: {get_property: [SELF, marathon_password]}
            marathon_enable_gpu_support: {get_property: [SELF, enable_gpu_support]}
            enable_chronos: {get_property: [SELF, enable_chronos]}
            chronos_enable_ssl: {get_property: [SELF, chronos_enable_ssl]}
            chronos_username: {get_property: [SELF, chronos_username]}
            chronos_password: {get_property: [SELF, chronos_password]}
            master_secret: {get_property: [SELF, master_secret]}
            tepui_agent_secret: {get_property: [SELF, agent_secret]}
            tepui_lb_secret: {get_property: [SELF, balancer_secret]}

  tosca.nodes.tepui.MesosSlave:
    derived_from: tosca.nodes.tepui.Node
    description: An agent with Docker. It detects GPUs by itself.
    properties:
      master_ips: *addresses
      mesos_username: *username
      front_end_ip: *unused
      public_front_end_ip: *unused
      enable_gpu_support: *disabled
      enable_nfs_share: *unsupported
      agent_secret: *secret
    capabilities:
      wn: {type: tosca.capabilities.Scalable}
    artifacts: *artifacts
    interfaces:
      Standard:
        configure:
          implementation: node.yml
          inputs:
            <<: *common_inputs
            node_role: agent
            mesos_masters_list: {get_property: [SELF, master_ips]}
            mesos_username: {get_property: [SELF, mesos_username]}
            tepui_agent_secret: {get_property: [SELF, agent_secret]}

  tosca.nodes.tepui.MesosLoadBalancer:
    derived_from: tosca.nodes.tepui.Node
    description: A load balancer for services, masters and schedulers.
    properties:
      master_ips: *addresses
      marathon_username: *unused
      marathon_password: *unused
      balancer_secret: *secret
    artifacts: *artifacts
    interfaces:
      Standard:
        configure:
          implementation: node.yml
          inputs:
            <<: *common_inputs
            node_role: balancer
            mesos_masters_list: {get_property: [SELF, master_ips]}
            tepui_lb_secret: {get_property: [SELF, balancer_secret]}

  tosca.nodes.tepui.Autoscaler:
    derived_from: tosca.nodes.tepui.Node
    description: The cluster autoscaler, on the masters' servers. It creates agents as OpenStack servers with Debian or Ubuntu.
    properties:
      master_ips: *addresses
      mesos_username: *username
      master_secret: *secret
      agent_secret: *secret
      playbook_url: {type: string, description: The URL of node.yml.}
      collection_url: {type: string, description: The URL of the collection's archive.}
      cloud: {type: map, description: An entry of OpenStack's clouds.yaml.}
      server_flags: {type: list, entry_schema: {type: string}, description: "Flags of `openstack server create`."}
      resources: {type: string, description: "What each agent offers, as in its flag --resources."}
      min_instances: {type: integer, default: 0, constraints: [greater_or_equal: 0]}
      max_instances: {type: integer, constraints: [greater_or_equal: 1]}
      spare: {type: list, default: [], description: "The capacity to keep free, as in the autoscaler's configuration."}
    artifacts: *artifacts
    interfaces:
      Standard:
        configure:
          implementation: node.yml
          inputs:
            <<: *common_inputs
            node_role: autoscaler
            mesos_masters_list: {get_property: [SELF, master_ips]}
            mesos_username: {get_property: [SELF, mesos_username]}
            master_secret: {get_property: [SELF, master_secret]}
            tepui_agent_secret: {get_property: [SELF, agent_secret]}
            elastic_playbook_url: {get_property: [SELF, playbook_url]}
            elastic_collection_url: {get_property: [SELF, collection_url]}
            elastic_cloud: {get_property: [SELF, cloud]}
            elastic_server_flags: {get_property: [SELF, server_flags]}
            elastic_resources: {get_property: [SELF, resources]}
            elastic_min: {get_property: [SELF, min_instances]}
            elastic_max: {get_property: [SELF, max_instances]}
            elastic_spare: {get_property: [SELF, spare]}
