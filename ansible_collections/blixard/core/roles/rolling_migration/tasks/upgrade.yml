---
- name: Upgrade with the custom tasks
  ansible.builtin.include_tasks: tracked.yml
  vars:
    blixard_tracked_name: blixard_upgrade_tasks
    blixard_tracked_file: "{{ blixard_upgrade_tasks | realpath }}"
  when: blixard_upgrade_tasks | length > 0

- name: Upgrade the packages
  ansible.builtin.include_tasks: tracked.yml
  vars:
    blixard_tracked_name: the package upgrade
    blixard_tracked_file: apt.yml
  when: blixard_upgrade_tasks | length == 0
