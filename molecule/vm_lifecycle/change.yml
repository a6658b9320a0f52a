---
- name: Change the VMs
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Add a vCPU to web1 and grow its disk while it runs
      blixard.core.blixard_vm:
        name: web1
        vcpus: 2
        disk: 2GiB

    - name: Grow the volume of web1
      blixard.core.blixard_volume:
        name: data
        size: 128MiB

    - name: Start db1, and pause it
      blixard.core.blixard_vm:
        name: db1
        state: "{{ item }}"
      loop: [started, paused]
