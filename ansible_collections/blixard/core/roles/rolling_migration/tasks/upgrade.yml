---
- name: Upgrade with the custom tasks
  ansible.builtin.include_tasks:
    file: "{{ blixard_upgrade_tasks | realpath }}"
    apply:
      timeout: "{{ blixard_task_timeout }}"
  when: blixard_upgrade_tasks | length > 0

- name: Upgrade the packages
  ansible.builtin.include_tasks: apt.yml
  when: blixard_upgrade_tasks | length == 0
