# tepui apply -f jobs.yaml --name report --input last=1000 --wait
tosca_definitions_version: tosca_simple_yaml_1_0

description: Two jobs. The first runs at once, and the second after it has succeeded.

topology_template:
  inputs:
    image:
      type: string
      description: An image that contains BusyBox.
      default: busybox:stable
    last:
      type: integer
      description: The last number to add.
      default: 100
      constraints:
        - greater_than: 0

  node_templates:
    compute:
      type: tosca.nodes.indigo.Container.Application.Docker.Chronos
      properties:
        description: Adds the numbers up to the last one.
        command: echo "the sum is $((LAST * (LAST + 1) / 2))"
        environment_variables:
          LAST: { get_input: last }
        retries: 1
        privileged: false
        force_pull_image: false
      artifacts:
        image:
          type: tosca.artifacts.Deployment.Image.Container.Docker
          file: { get_input: image }
      requirements:
        - host: runtime

    publish:
      type: tosca.nodes.indigo.Container.Application.Docker.Chronos
      properties:
        command: { concat: ["echo added ", { get_input: last }, " numbers"] }
        retries: { get_property: [compute, retries] }
        privileged: false
        force_pull_image: false
      artifacts:
        image:
          type: tosca.artifacts.Deployment.Image.Container.Docker
          file: { get_input: image }
      requirements:
        - host: runtime
        - parent_job: compute

    runtime:
      type: tosca.nodes.indigo.Container.Runtime.Docker
      capabilities:
        host:
          properties:
            num_cpus: 0.1
            mem_size: 64 MB
