heat_template_version: 2018-08-31

description: One server of the cluster, with the Ansible collection installed.

parameters:
  image: {type: string}
  flavor: {type: string}
  key_name: {type: string}
  network: {type: string}
  security_groups: {type: comma_delimited_list}
  allowed_address_pairs: {type: json, default: []}
  collection_url: {type: string}

resources:
  port:
    type: OS::Neutron::Port
    properties:
      network: {get_param: network}
      security_groups: {get_param: security_groups}
      allowed_address_pairs: {get_param: allowed_address_pairs}

  server:
    type: OS::Nova::Server
    properties:
      image: {get_param: image}
      flavor: {get_param: flavor}
      key_name: {get_param: key_name}
      networks: [port: {get_resource: port}]
      user_data_format: SOFTWARE_CONFIG

  collection_config:
    type: OS::Heat::SoftwareConfig
    properties:
      group: ansible
      inputs: [name: collection_url]
      config: |
        - name: Install the collection
          hosts: localhost
          connection: local
          gather_facts: false
          tasks:
            - name: Run ansible-galaxy
              ansible.builtin.command:
                argv: [ansible-galaxy, collection, install, --force, -p, /usr/share/ansible/collections, "{{ collection_url }}"]

  collection:
    type: OS::Heat::SoftwareDeployment
    properties:
      server: {get_resource: server}
      config: {get_resource: collection_config}
      input_values:
        collection_url: {get_param: collection_url}

outputs:
  OS::stack_id:
    value: {get_resource: server}
  address:
    value: {get_attr: [port, fixed_ips, 0, ip_address]}
