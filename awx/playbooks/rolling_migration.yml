---
# A play without hosts would pass, and the job would look as if it had patched them.
- name: Check the inventory
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Stop if it has no nodes
      ansible.builtin.fail:
        msg: The inventory has no hosts in the group blixard. Sync its source.
      when: groups.blixard | default([]) | length == 0

- name: Take the hosts in turn
  ansible.builtin.import_playbook: blixard.core.rolling_migration
  vars:
    # This inventory uses the nodes' names in the cluster, which may differ from their host names.
    blixard_settings:
      node:
        name: "{{ inventory_hostname }}"
