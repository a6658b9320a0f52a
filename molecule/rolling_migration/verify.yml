---
- name: Verify the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that each was rebooted
      ansible.builtin.import_tasks: ../shared/tasks/rebooted.yml

    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that each guest is back on its home node and has not rebooted
      ansible.builtin.assert:
        that:
          - guests[item].host == before[item].host
          - guests[item].boot == before[item].boot
        quiet: true
      loop: [web1, web2]
      run_once: true
