---
- name: Measure the flush latency
  ansible.builtin.command:
    argv: "{{ blixard_verify_probe + ['flush', blixard_verify_step.path | default(blixard_verify_host.data_dir)] }}"
  register: blixard_verify_flush
  timeout: "{{ blixard_verify_timeout }}" # a mount can hang
  changed_when: false
