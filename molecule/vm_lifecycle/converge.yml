---
- name: Create VMs
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Share the image
      blixard.core.blixard_image:
        name: tiny
        version: "1"
        path: "{{ guest_image }}"

    - name: Start a VM with a volume
      blixard.core.blixard_vm:
        name: web1
        node: node2
        state: started
        image: tiny:1
        vcpus: 1
        max_vcpus: 2
        memory: 192MiB
        disk: 1GiB
        disks: [{volume: data, size: 64MiB}]
        user_data: "{{ heartbeat }}"
        wait_for_console: ALIVE

    - name: Create a stopped VM
      blixard.core.blixard_vm:
        name: db1
        node: node2
        state: stopped
        image: tiny:1
        vcpus: 1
        memory: 128MiB
        user_data: "{{ heartbeat }}"

    - name: Take a snapshot of the stopped VM
      blixard.core.blixard_vm_snapshot:
        name: db1
        snapshot: fresh
