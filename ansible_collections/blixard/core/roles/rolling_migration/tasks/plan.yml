---
- name: Plan the drain
  blixard.core.blixard_node:
    name: "{{ blixard_member }}"
    state: drained
    unmovable: "{{ blixard_unmovable }}"
    at_once: "{{ blixard_moves_at_once }}"
  environment: "{{ blixard_host_environment }}"
  check_mode: true
  register: blixard_plan
  changed_when: ansible_check_mode and (blixard_why + blixard_to_renew) | length > 0 and blixard_plan.changed
  failed_when: false
