---
# A play without hosts would succeed, and the job would appear to have found nothing to recover.
- name: Check the inventory
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Fail if the inventory has no nodes
      ansible.builtin.fail:
        msg: The inventory has no hosts in the group blixard. Sync its source.
      when: groups.blixard | default([]) | length == 0

- name: Recover the cluster and its VMs
  ansible.builtin.import_playbook: blixard.core.recover
  vars:
    blixard_recover_lost_nodes: "{{ lookup('blixard.core.answer', 'recover_lost_nodes') | string }}"
    blixard_recover_replaced_drives: "{{ lookup('blixard.core.answer', 'recover_replaced_drives') | string }}"
    blixard_recover_confirm: "{{ lookup('blixard.core.answer', 'recover_confirm') | string }}"
