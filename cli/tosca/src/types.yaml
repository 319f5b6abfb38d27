# The supported node types, with the properties that the translation reads and INDIGO's defaults.
tosca.nodes.indigo.Container.Runtime.Docker:
  capabilities:
    host:
      properties:
        num_cpus: &optional { required: false }
        num_gpus: *optional
        mem_size: *optional
        disk_size: *optional
        publish_all: { default: false }
        publish_ports: *optional
        volumes: *optional
    scalable: &scalable
      properties:
        count: *optional
        default_instances: *optional
        min_instances: *optional
        max_instances: *optional

tosca.nodes.indigo.Container.Application.Docker.Marathon:
  properties:
    <<: &application
      command: *optional
      uris: *optional
      environment_variables: *optional
      constraints: *optional
      labels: *optional
      force_pull_image: { default: true }
      # The spelling in earlier versions of INDIGO's types.
      priviliged: *optional
    privileged: { default: false }
    secrets: *optional
    enable_https: { default: false }
  capabilities:
    scalable: *scalable

tosca.nodes.indigo.Container.Application.Docker.Chronos:
  properties:
    <<: *application
    command: { required: true }
    privileged: { default: true }
    description: *optional
    schedule: *optional
    retries: *optional
    epsilon: { default: PT10S }
