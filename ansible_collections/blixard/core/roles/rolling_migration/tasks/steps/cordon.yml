---
# The host's own daemon may be down, so another host makes the call.
- name: Cordon the node
  blixard.core.blixard_node:
    name: "{{ blixard_step.node }}"
    state: cordoned
    reason: "{{ blixard_step.cordon_reason }}"
    keep_other_cordon: true
  environment: "{{ blixard_host_environment }}"
  delegate_to: "{{ blixard_step.other_host }}"
  register: blixard_step_result
  ignore_unreachable: true
