---
- name: Run a guest with high availability on each node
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
        protect: {copies: 1}
        ha: restart
        wait_for_console: ALIVE
      loop: [1, 2]

    - name: Wait until the guests would survive the loss of any host
      blixard.core.blixard_ha_info:
        wait: true
