---
- name: Read the test data
  blixard.core.blixard_vm_exec:
    name: "{{ blixard_verify_guest }}"
    argv: "{{ blixard_verify_in_guest + ['read_data'] }}"
    exec_timeout: "{{ blixard_verify_timeout }}"
    wait_timeout: "{{ blixard_verify_timeout }}"
  register: blixard_verify_read
