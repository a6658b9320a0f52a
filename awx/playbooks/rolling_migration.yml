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

    # Without the plan's artifact, the job would change every host.
    - name: Fail if the approved plan has not reached this job
      ansible.builtin.fail:
        msg: The workflow's plan has not reached this job. Launch the workflow again.
      when:
        - awx_workflow_job_name | default('') is search('Patch the hosts$')
        - not ansible_check_mode and blixard_approved_hosts is not defined

- name: Upgrade and reboot the hosts in sequence
  ansible.builtin.import_playbook: blixard.core.rolling_migration
  vars:
    # This inventory uses the nodes' names in the cluster, which may differ from their host names.
    blixard_settings:
      node:
        name: "{{ inventory_hostname }}"
