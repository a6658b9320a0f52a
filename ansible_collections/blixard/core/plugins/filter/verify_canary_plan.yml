---
DOCUMENTATION:
  name: verify_canary_plan
  short_description: Plan the checks of one updated host
  version_added: 0.18.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - This filter is intended for the role P(blixard.core.verify#role).
  options:
    _input:
      description: The settings of the host's node.
      type: dict
      required: true
    host:
      description: The host's name in the inventory.
      type: str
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
    accepted:
      description: An entry C(canary/NETWORK) omits that network.
      type: list
      elements: str
    avoided:
      description: The nodes that take part in a check only if no other node can.
      type: list
      elements: str
      version_added: 0.19.0

EXAMPLES: |
  - name: Plan the checks of one updated host
    ansible.builtin.debug:
      msg: "{{ settings | blixard.core.verify_canary_plan(host='node1', nodes=nodes, networks=networks) }}"

RETURN:
  _value:
    description: The hosts, the steps, and the guests that the host's cordon must admit.
    type: dict
