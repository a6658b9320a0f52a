---
DOCUMENTATION:
  name: recovery_with_vms
  short_description: Add the loss of each VM to a recovery plan
  version_added: 0.19.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - This filter is intended for the role P(blixard.core.recover#role).
  positional: vms, mounted
  options:
    _input:
      description: The result of P(blixard.core.recovery_plan#filter).
      type: dict
      required: true
    vms:
      description: The VMs that C(blixard cluster recovery restore-vms --dry-run) lists.
      type: list
      elements: dict
      required: true
    mounted:
      description: For each reinstalled host, the paths that contain the files of a local pool.
      type: dict
      required: true

EXAMPLES: |
  - name: Show the losses
    ansible.builtin.debug:
      msg: "{{ (plan | blixard.core.recovery_with_vms(vms, {})).losses }}"

RETURN:
  _value:
    description: The plan, with the C(id) that confirms it.
    type: dict
