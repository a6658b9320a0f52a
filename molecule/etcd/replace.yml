---
- name: Remove a host that runs a member
  ansible.builtin.import_playbook: blixard.core.remove_node
  vars:
    blixard_remove: node3

- name: Verify the remaining cluster
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that two members are left
      ansible.builtin.import_tasks: tasks/members.yml
      vars:
        members: [node1, node2]

    - name: Check that the removed host has no keys for etcd
      ansible.builtin.stat:
        path: /etc/blixard/etcd
      register: files
      failed_when: files.stat.exists == (inventory_hostname == 'node3')

- name: Add a fourth host as the new member, and rejoin the removed host as a client only
  ansible.builtin.import_playbook: ../shared/grow.yml
  vars:
    blixard_etcd_hosts: [node4]

- name: Verify the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that there are three members again
      ansible.builtin.import_tasks: tasks/members.yml
      vars:
        members: [node1, node2, node4]
