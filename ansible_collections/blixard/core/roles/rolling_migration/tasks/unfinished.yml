---
- name: Wait for commands that an earlier run has left running
  ansible.builtin.command:
    argv: "{{ blixard_unfinished_command + ['0' if ansible_check_mode else blixard_health_timeout | string] }}"
  register: blixard_still_running
  changed_when: false
  check_mode: false
  when: blixard_own.nodes is defined
