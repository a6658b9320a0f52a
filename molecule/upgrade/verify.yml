---
- name: Verify the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that the hosts run the new version
      ansible.builtin.import_tasks: tasks/runs.yml
      vars:
        version: "{{ (lookup('fileglob', scratch ~ '/dist/new/*.whl') | basename).split('-')[1] }}"

    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that both guests kept running in the same QEMU processes
      ansible.builtin.assert:
        that: [guests | length == 2, guests == before]
        quiet: true
      run_once: true
