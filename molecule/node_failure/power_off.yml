---
- name: Make node1 the leader
  hosts: node1
  gather_facts: false
  tasks:
    - name: Transfer leadership to node1
      ansible.builtin.command:
        argv: [blixard, cluster, transfer, node1]
      changed_when: true

- name: Lose the leader and keep using the cluster
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Power off node1
      ansible.builtin.command:
        argv: ["{{ lab }}", kill, node1]
      changed_when: true

    # The first endpoint is the failed host, which is also the origin of the image.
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

    - name: Wait until the cluster no longer reports the guest of node1 as running
      blixard.core.blixard_vm_info:
        endpoint: ssh://node2
        name: web1
      register: lost
      until: lost.vms[0].status.state == 'unknown'
      retries: 60
      delay: 2
