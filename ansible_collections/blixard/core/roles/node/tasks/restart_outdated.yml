---
- name: Check whether this version has a guard
  ansible.builtin.import_tasks: guard_present.yml

- name: Restart the outdated daemons
  ansible.builtin.import_tasks: restart_order.yml
