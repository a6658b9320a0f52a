---
- name: Measure the pool
  ansible.builtin.import_tasks: ../flush.yml
  when: blixard_verify_step.path | length > 0 # an RBD pool has no directory

- name: Create a guest of the tenant
  ansible.builtin.include_tasks: ../create_guest.yml
  when: blixard_verify_step.tenant | length > 0

- name: Move the guest's disk to the pool
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    pool: "{{ blixard_verify_step.subject }}"
    wait_for: [disks_moved]
    wait_timeout: "{{ blixard_verify_timeout }}"

- name: Write and read data in the pool
  blixard.core.blixard_vm_exec:
    name: "{{ blixard_verify_guest }}"
    argv: "{{ blixard_verify_in_guest + ['write_data'] }}"
    exec_timeout: "{{ blixard_verify_timeout }}"

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      flush_ms: "{{ blixard_verify_flush.stdout | from_json if blixard_verify_step.path else [] }}"
