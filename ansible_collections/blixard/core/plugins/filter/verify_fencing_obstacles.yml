---
DOCUMENTATION:
  name: verify_fencing_obstacles
  short_description: List the reasons against resetting a host
  version_added: 0.15.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - This filter is intended for the role P(blixard.core.verify#role).
  options:
    _input:
      description: A host from P(blixard.core.verify_plan#filter).
      type: dict
      required: true
    run:
      description: The prefix of the test guests' names.
      type: str
      required: true
    vms:
      description: The node's VMs, from M(blixard.core.blixard_vm_info).
      type: list
      elements: dict
      required: true
    domains:
      description: The UUIDs of the domains that run on the host.
      type: list
      elements: str
      required: true
    ha:
      description: The simulated loss of the node, from M(blixard.core.blixard_ha_info).
      type: dict
      required: true
    controller_boot_id:
      description: The boot ID of the machine that runs Ansible.
      type: str
      required: true

EXAMPLES: |
  - name: List the reasons against resetting a host
    ansible.builtin.debug:
      msg: >-
        {{ host | blixard.core.verify_fencing_obstacles(
             run=run, vms=vms, domains=domains, ha=ha, controller_boot_id=boot_id) }}

RETURN:
  _value:
    description: The reasons. Empty if the host may be reset.
    type: list
    elements: str
