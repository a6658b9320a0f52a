---
# A play without hosts would succeed, and the job would appear to have verified the nodes.
- name: Check the inventory
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Fail if the inventory has no nodes
      ansible.builtin.fail:
        msg: The inventory has no hosts in the group blixard. Sync its source.
      when: groups.blixard | default([]) | length == 0

- name: Verify the cluster
  ansible.builtin.import_playbook: blixard.core.verify
  vars:
    blixard_verify_fence_host: "{{ lookup('blixard.core.answer', 'verify_fence_host') | string }}"
