---
- name: Start a test guest
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    node: "{{ blixard_verify_host.node }}"
    tenant: "{{ blixard_verify_step.tenant or omit }}"
    labels: {blixard-verify: "true"}
    image: "{{ blixard_verify_run }}:1"
    vcpus: 1
    memory: 192MiB
    disk: 128MiB
    nics: []
    state: started
    wait_for: [agent]
    wait_timeout: "{{ blixard_verify_timeout }}"
  register: blixard_verify_started

- name: Write test data
  blixard.core.blixard_vm_exec:
    name: "{{ blixard_verify_guest }}"
    argv: "{{ blixard_verify_in_guest + ['write_data'] }}"
    exec_timeout: "{{ blixard_verify_timeout }}"
  register: blixard_verify_written
