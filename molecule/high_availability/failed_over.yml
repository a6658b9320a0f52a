---
- name: Verify the remaining node
  hosts: node1
  gather_facts: false
  tasks:
    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that web1 kept running, and that web2 has booted beside it
      ansible.builtin.assert:
        that:
          - guests.web1 == before.web1
          - guests.web2.boot != before.web2.boot
        quiet: true
