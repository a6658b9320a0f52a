---
- name: Mark the hosts of two etcd members as needing a reboot
  hosts: node1,node2
  gather_facts: false
  tasks:
    - name: Request a reboot
      ansible.builtin.import_tasks: ../shared/tasks/ask_for_reboot.yml

- name: Run the rolling reboot
  ansible.builtin.import_playbook: blixard.core.rolling_migration

- name: Verify the rebooted hosts
  hosts: node1,node2
  gather_facts: false
  tasks:
    - name: Check that each was rebooted
      ansible.builtin.import_tasks: ../shared/tasks/rebooted.yml
