# tepui apply -f app.yaml --name hello --input greeting='Good morning' --wait
tosca_definitions_version: tosca_simple_yaml_1_0

description: A web server behind the load balancer.

topology_template:
  inputs:
    image:
      type: string
      description: An image that contains BusyBox.
      default: busybox:stable
    greeting:
      type: string
      description: The text of the page.
      default: Hello from TOSCA
    instances:
      type: integer
      default: 2
      constraints:
        - in_range: [0, 20]
    memory:
      type: scalar-unit.size
      default: 64 MB

  node_templates:
    web:
      type: tosca.nodes.indigo.Container.Application.Docker.Marathon
      properties:
        command: >-
          mkdir -p /tmp/www && printf '%s\n' "$GREETING" >/tmp/www/index.html &&
          exec httpd -f -p 8080 -h /tmp/www
        environment_variables:
          GREETING: { get_input: greeting }
        labels:
          HAPROXY_0_MODE: http
        force_pull_image: false
      artifacts:
        image:
          type: tosca.artifacts.Deployment.Image.Container.Docker
          file: { get_input: image }
      requirements:
        - host: runtime

    runtime:
      type: tosca.nodes.indigo.Container.Runtime.Docker
      capabilities:
        host:
          properties:
            num_cpus: 0.1
            mem_size: { get_input: memory }
            publish_ports:
              - protocol: tcp
                source: 8080
        scalable:
          properties:
            default_instances: { get_input: instances }

  outputs:
    url:
      description: Where the load balancer serves the page.
      value:
        concat:
          - http://
          - { get_attribute: [web, load_balancer_ips, 0] }
          - ":"
          - { get_attribute: [runtime, host, publish_ports, 0, target] }
