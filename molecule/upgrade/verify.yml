---
- name: Look at the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: See that they run the new version
      ansible.builtin.import_tasks: tasks/runs.yml
      vars:
        version: "{{ (lookup('fileglob', scratch ~ '/dist/new/*.whl') | basename).split('-')[1] }}"

    - name: Look at the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: See that both ran on, each in the same process
      ansible.builtin.assert:
        that: [guests | length == 2, guests == before]
        quiet: true
      run_once: true
