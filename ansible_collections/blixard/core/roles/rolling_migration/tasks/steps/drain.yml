---
- name: Drain the node
  blixard.core.blixard_node:
    name: "{{ blixard_step.node }}"
    state: drained
    reason: "{{ blixard_step.cordon_reason }}"
    unmovable: "{{ blixard_unmovable }}"
    at_once: "{{ blixard_moves_at_once }}"
    deadline: "{{ blixard_drain_timeout }}"
    wait_timeout: "{{ blixard_drain_timeout | int + 60 if blixard_drain_timeout | int else omit }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_step_result
