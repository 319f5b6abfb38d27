tosca_definitions_version: tosca_simple_yaml_1_0

description: >
  The part of INDIGO's Compute type that cluster.yaml uses: a group of equal servers, whose addresses are lists.
  Orchestrators know the type by this name. Leave this file out of a template that imports INDIGO's own types.

capability_types:
  tosca.capabilities.indigo.Scalable:
    derived_from: tosca.capabilities.Scalable
    properties:
      count: {type: integer, default: 1, required: false}

node_types:
  tosca.nodes.indigo.Compute:
    derived_from: tosca.nodes.Compute
    attributes:
      private_address: {type: list, entry_schema: {type: string}}
      public_address: {type: list, entry_schema: {type: string}}
    capabilities:
      scalable: {type: tosca.capabilities.indigo.Scalable}
      endpoint: {type: tosca.capabilities.Endpoint}
