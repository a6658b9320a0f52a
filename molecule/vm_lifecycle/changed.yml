---
- name: Verify the changed VMs
  hosts: node2
  gather_facts: false
  tasks:
    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that web1 kept running
      ansible.builtin.assert:
        that: guests == before
        quiet: true

    - name: Check the resources of web1
      ansible.builtin.import_tasks: tasks/measure.yml
      vars:
        expected: [vcpu.current=2, capacity=2147483648, capacity=134217728]

    - name: Check that db1 is paused
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, list, --name, --state-paused]
      register: paused
      changed_when: false
      failed_when: paused.stdout.split() != ['db1']
