---
- name: Use the upgraded cluster
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Live-migrate a guest that the older version started
      blixard.core.blixard_vm_migrate:
        name: web1
        node: node3

- name: Verify the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that the guest kept running and is on node3
      ansible.builtin.assert:
        that: [guests.web1.host == 'node3', guests.web1.boot == before.web1.boot]
        quiet: true
      run_once: true
