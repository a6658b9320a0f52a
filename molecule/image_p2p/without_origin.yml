---
- name: Upload a second version to node1 and replicate it to node2
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Derive the second version from the first
      ansible.builtin.command:
        argv: "{{ item }}"
      loop:
        - [cp, "{{ guest_image }}", "{{ scratch }}/second.qcow2"]
        - [qemu-img, resize, "{{ scratch }}/second.qcow2", +16M]
      loop_control:
        label: "{{ item[0] }}"
      changed_when: true

    - name: Upload the second version
      blixard.core.blixard_image:
        endpoint: ssh://node1
        name: tiny
        version: "2"
        path: "{{ scratch }}/second.qcow2"
        prefetched: [node2]

- name: Verify the replicas of the second version
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that node3 does not have the second version
      ansible.builtin.import_tasks: tasks/copies.yml
      vars:
        original: "{{ scratch }}/second.qcow2"
        holders: [node1, node2]

- name: Use the second version on node3 while node1 is powered off
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Power off node1
      ansible.builtin.command:
        argv: ["{{ lab }}", kill, node1]
      changed_when: true

    - name: Start a VM from the second version on node3
      blixard.core.blixard_vm:
        endpoint: ssh://node3
        name: web3
        node: node3
        state: started
        image: tiny:2
        vcpus: 1
        memory: 128MiB
        user_data: "{{ heartbeat }}"
