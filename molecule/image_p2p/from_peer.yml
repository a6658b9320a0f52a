---
- name: Look what node3 got from node2
  hosts: node3
  gather_facts: false
  tasks:
    - name: See that it has the second version
      ansible.builtin.import_tasks: tasks/copies.yml
      vars:
        original: "{{ scratch }}/second.qcow2"
        holders: [node3]

    - name: Look at the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: See that one has booted from it
      ansible.builtin.assert:
        that: guests | list == ['web3']
        quiet: true
