---
# A play without hosts would succeed, and the job would appear to have patched the nodes.
- name: Check the inventory
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Fail if the inventory has no nodes
      ansible.builtin.fail:
        msg: The inventory has no hosts in the group blixard. Sync its source.
      when: groups.blixard | default([]) | length == 0

- name: Upgrade and reboot the hosts in sequence
  ansible.builtin.import_playbook: blixard.core.rolling_migration
  vars:
    # This inventory uses the nodes' names in the cluster, which may differ from their host names.
    blixard_settings:
      node:
        name: "{{ inventory_hostname }}"
