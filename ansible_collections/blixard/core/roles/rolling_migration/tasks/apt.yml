---
- name: Upgrade the packages
  ansible.builtin.command:
    argv: "{{ blixard_packages_script + ['upgrade'] + blixard_packages_arguments }}"
  register: blixard_upgraded
  changed_when: true
  timeout: "{{ blixard_task_timeout }}"
