---
DOCUMENTATION:
  name: rolling_turns
  short_description: Divide the hosts of a rolling run into ordered batches
  version_added: 0.8.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - Returns batches of hosts that can be down at the same time, in processing order.
    - Hosts that an earlier run left unfinished come first, and the leader comes last.
    - This filter is intended for the role P(blixard.core.rolling_migration#role).
  positional: _input, seen
  options:
    _input:
      description: The hosts, each with C(host), C(node), C(due), C(left) and C(steers).
      type: list
      elements: dict
      required: true
    seen:
      description: The result of M(blixard.core.blixard_node_info).
      type: dict
      required: true
    at_once:
      description: Maximum number of hosts in a batch.
      type: int
      default: 1
    without_majority:
      description: Do not limit the number of voters in a batch, even if the cluster then loses quorum.
      type: bool
      default: false

EXAMPLES: |
  - name: Show the order
    ansible.builtin.debug:
      msg: "{{ works | blixard.core.rolling_turns(seen, at_once=2) }}"

RETURN:
  _value:
    description: The batches, each a list of hosts.
    type: list
    elements: list
