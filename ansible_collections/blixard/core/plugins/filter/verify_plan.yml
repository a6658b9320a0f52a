---
DOCUMENTATION:
  name: verify_plan
  short_description: Plan the checks of a cluster
  version_added: 0.15.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - This filter is intended for the role P(blixard.core.verify#role).
  options:
    _input:
      description: The settings of each host, by inventory name.
      type: dict
      required: true
    nodes:
      description: The nodes, from M(blixard.core.blixard_node_info).
      type: list
      elements: dict
      required: true
    networks:
      description: The networks, from M(blixard.core.blixard_network_info).
      type: list
      elements: dict
      required: true
    pools:
      description: The pools, from M(blixard.core.blixard_pool_info).
      type: list
      elements: dict
      required: true
    skip:
      description: The checks to omit.
      type: list
      elements: str
    fence_host:
      description: The host for the fencing test.
      type: str
    own_image:
      description: An image to boot on every host.
      type: str
      version_added: 0.18.0

EXAMPLES: |
  - name: Plan the checks of a cluster
    ansible.builtin.debug:
      msg: >-
        {{ settings | blixard.core.verify_plan(nodes=nodes, networks=networks, pools=pools) }}

RETURN:
  _value:
    description: The C(hosts), the C(steps), and the C(results) that need no step.
    type: dict
