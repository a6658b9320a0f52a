---
- name: Verify the remaining hosts
  hosts: node2,node3
  gather_facts: false
  tasks:
    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that web2 kept running, web3 has booted, and no host has started web1
      ansible.builtin.assert:
        that:
          - guests | sort == ['web2', 'web3']
          - guests.web2 == before.web2
          - guests.web3.host == 'node3'
        quiet: true
      run_once: true
