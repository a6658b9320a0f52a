---
DOCUMENTATION:
  name: recovery_plan
  short_description: Choose the recovery that loses least
  version_added: 0.19.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - This filter is intended for the role P(blixard.core.recover#role).
  positional: lost_nodes, replaced_drives, has_state_backup, pools
  options:
    _input:
      description: What the role has found on each host.
      type: list
      elements: dict
      required: true
    lost_nodes:
      description: The nodes whose hosts are powered off for good.
      type: list
      elements: str
    replaced_drives:
      description: The pools that have a new, empty drive, each as C(NODE:POOL).
      type: list
      elements: str
    has_state_backup:
      description: Whether a backup of the cluster state is available.
      type: bool
      default: false
    pools:
      description: The names of the directory pools in the inventory.
      type: list
      elements: str

EXAMPLES: |
  - name: Show the steps
    ansible.builtin.debug:
      msg: "{{ (findings | blixard.core.recovery_plan(['node3'])).steps }}"

RETURN:
  _value:
    description: The plan. The keys C(survived), C(steps), C(losses), C(left_alone) and C(obstacles) have sentences.
    type: dict
