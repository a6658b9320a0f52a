---
- name: Live-migrate the guest to {{ blixard_verify_target }}
  blixard.core.blixard_vm_migrate:
    name: "{{ blixard_verify_guest }}"
    node: "{{ blixard_verify_target }}"
    live: true
    wait_timeout: "{{ blixard_verify_timeout }}"
  register: blixard_verify_migrated
  ignore_errors: true

- name: Cancel a migration that has timed out
  blixard.core.blixard_operation:
    id: "{{ blixard_verify_migrated.operation.id }}"
    state: cancelled
  when: blixard_verify_migrated.error.code | default('') == 'deadline_exceeded'
  failed_when: false # the migration may have ended meanwhile

- name: Check that the connection is still open
  blixard.core.blixard_vm_exec:
    name: "{{ blixard_verify_main_guest }}"
    argv: "{{ blixard_verify_in_guest + ['await_reply'] }}"
  register: blixard_verify_replied
  when: blixard_verify_opened is not skipped
  ignore_errors: true

- name: Record the migration
  ansible.builtin.set_fact:
    blixard_verify_hops: "{{ (blixard_verify_hops if blixard_verify_index else []) + [blixard_verify_hop] }}"
  vars:
    blixard_verify_hop:
      target: "{{ blixard_verify_target }}"
      error: "{{ blixard_verify_migrated.msg if blixard_verify_migrated is failed else '' }}"
      cause: "{{ blixard_verify_migrated.error | default({}) }}"
      operation: "{{ blixard_verify_migrated.operation | default({}, true) }}"
      connection_lost: "{{ blixard_verify_replied is failed }}"
