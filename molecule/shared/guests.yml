---
- name: Run a guest on node1, and one on node2
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Share the image
      blixard.core.blixard_image:
        name: tiny
        version: "1"
        path: "{{ guest_image }}"

    - name: Start the guests
      blixard.core.blixard_vm:
        name: web{{ item }}
        node: node{{ item }}
        state: started
        image: tiny:1
        vcpus: 1
        memory: 128MiB
        user_data: "{{ heartbeat }}"
        wait_for_console: ALIVE
      loop: [1, 2]
