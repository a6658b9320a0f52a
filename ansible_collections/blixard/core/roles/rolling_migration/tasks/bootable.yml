---
- name: Check that the host can boot
  ansible.builtin.command:
    argv: "{{ blixard_packages_script + ['bootable'] + blixard_packages_arguments }}"
  changed_when: false
  timeout: "{{ blixard_task_timeout }}"
