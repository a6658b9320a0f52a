---
DOCUMENTATION:
  name: rolling_faults
  short_description: Find the hosts that have become worse after their turn in a rolling run
  version_added: 0.19.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - A host that could not be compared counts as faulty.
    - This filter is intended for the role P(blixard.core.rolling_migration#role).
  positional: _input, hosts, accepted
  options:
    _input:
      description: The results of M(blixard.core.blixard_node_health_info).
      type: list
      elements: dict
      required: true
    hosts:
      description: The host of each result.
      type: list
      elements: str
      required: true
    accepted:
      description: The differences that the run already accepts.
      type: list
      elements: str

EXAMPLES: |
  - name: Show the faults
    ansible.builtin.debug:
      msg: "{{ compared.results | blixard.core.rolling_faults(['node1', 'node2']) }}"

RETURN:
  _value:
    description: A message for each faulty host.
    type: dict
