---
- name: Request a replica
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    protect: {copies: 1}

- name: Wait until the replica is complete
  blixard.core.blixard_vm_info:
    name: "{{ blixard_verify_guest }}"
  register: blixard_verify_replicated
  until: blixard_verify_replicated.vms[0].status.protection.taken_at_ms | default(0) > 0
  retries: "{{ blixard_verify_timeout | int // 5 }}"
  delay: 4
  ignore_errors: true # the status has the cause

- name: Remove the replica, which would prevent a move to a shared pool
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    protect: {copies: 0}

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      protection: "{{ blixard_verify_replicated.vms[0].status.protection }}"
