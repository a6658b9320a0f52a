---
- name: Do what the older version could not
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Move a guest that it has started
      blixard.core.blixard_vm_migrate:
        name: web1
        node: node3

- name: Look at the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Look at the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: See that it runs on at node3
      ansible.builtin.assert:
        that: [guests.web1.host == 'node3', guests.web1.boot == before.web1.boot]
        quiet: true
      run_once: true
