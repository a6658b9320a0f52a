---
- name: Verify the image that node3 fetched from node2
  hosts: node3
  gather_facts: false
  tasks:
    - name: Check that node3 has the second version
      ansible.builtin.import_tasks: tasks/copies.yml
      vars:
        original: "{{ scratch }}/second.qcow2"
        holders: [node3]

    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that a guest has booted from the second version
      ansible.builtin.assert:
        that: guests | list == ['web3']
        quiet: true
