---
DOCUMENTATION:
  name: rolling_turns
  short_description: Put the hosts of a rolling run in order
  version_added: 0.8.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - Returns lists of hosts that can be out of the cluster at the same time, in the order to take them.
    - Hosts that an earlier run has left half-way come first, the node that leads comes last.
    - It is made for the role P(blixard.core.rolling_migration#role).
  positional: _input, seen
  options:
    _input:
      description: The hosts, each with C(host), C(node), C(due), C(left) and C(steers).
      type: list
      elements: dict
      required: true
    seen:
      description: What M(blixard.core.blixard_node_info) has returned.
      type: dict
      required: true
    at_once:
      description: So many hosts at most.
      type: int
      default: 1
    without_majority:
      description: As many voters at a time as there are hosts, though the cluster then can decide nothing.
      type: bool
      default: false

EXAMPLES: |
  - name: Show the order
    ansible.builtin.debug:
      msg: "{{ works | blixard.core.rolling_turns(seen, at_once=2) }}"

RETURN:
  _value:
    description: Lists of hosts.
    type: list
    elements: list
