---
- name: Have two members' hosts need a reboot
  hosts: node1,node2
  gather_facts: false
  tasks:
    - name: Ask for it
      ansible.builtin.import_tasks: ../shared/tasks/ask_for_reboot.yml

- name: Take the hosts in turn
  ansible.builtin.import_playbook: blixard.core.rolling_migration

- name: Look at them
  hosts: node1,node2
  gather_facts: false
  tasks:
    - name: See that each was rebooted
      ansible.builtin.import_tasks: ../shared/tasks/rebooted.yml
