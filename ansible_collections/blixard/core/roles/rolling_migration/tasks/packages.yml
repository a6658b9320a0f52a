---
- name: Update the package lists
  ansible.builtin.apt:
    update_cache: true
  register: blixard_lists
  changed_when: false
  failed_when: false
  when: not ansible_check_mode

- name: Simulate the upgrade
  ansible.builtin.command:
    argv: >-
      {{ blixard_packages_script + ['preview' if ansible_check_mode else 'simulate'] + blixard_packages_arguments }}
  register: blixard_simulated
  changed_when: false
  failed_when: false
  check_mode: false
