---
- name: Delete the VMs
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Shut web1 down
      blixard.core.blixard_vm:
        name: web1
        state: stopped
        stop_timeout: 60

    - name: Delete both VMs
      blixard.core.blixard_vm:
        name: "{{ item }}"
        state: absent
        force: true
      loop: [web1, db1]
