---
# A VM that cannot migrate back keeps running on its current node, so this does not stop the run.
- name: Activate the node and migrate its VMs back
  blixard.core.blixard_node:
    name: "{{ blixard_step.node }}"
    state: active
    reason: "{{ blixard_step.cordon_reason }}"
    keep_other_cordon: true
    return_vms: "{{ blixard_return }}"
    at_once: "{{ blixard_moves_at_once }}"
    deadline: "{{ blixard_return_timeout }}"
    wait_timeout: "{{ blixard_return_timeout | int + 60 if blixard_return_timeout | int else omit }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_step_result
  failed_when: blixard_step_result.error is defined and blixard_step_result.node.state | default('') != 'active'
