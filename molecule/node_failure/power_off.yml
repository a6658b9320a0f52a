---
- name: Have node1 lead
  hosts: node1
  gather_facts: false
  tasks:
    - name: Hand the lead to it
      ansible.builtin.command:
        argv: [blixard, cluster, transfer, node1]
      changed_when: true

- name: Lose it, and go on
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Cut the power of node1
      ansible.builtin.command:
        argv: ["{{ lab }}", kill, node1]
      changed_when: true

    # The first endpoint is the dead host, which also had the image first.
    - name: Start another VM
      blixard.core.blixard_vm:
        name: web3
        node: node3
        state: started
        image: tiny:1
        vcpus: 1
        memory: 128MiB
        user_data: "{{ heartbeat }}"
        timeout: 120

    - name: Wait until the cluster has given up on node1's guest
      blixard.core.blixard_vm_info:
        endpoint: ssh://node2
        name: web1
      register: lost
      until: lost.vms[0].status.state == 'unknown'
      retries: 60
      delay: 2
