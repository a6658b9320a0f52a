---
- name: Give a second version to node1, and from there to node2
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Make it of the first one
      ansible.builtin.command:
        argv: "{{ item }}"
      loop:
        - [cp, "{{ guest_image }}", "{{ scratch }}/second.qcow2"]
        - [qemu-img, resize, "{{ scratch }}/second.qcow2", +16M]
      loop_control:
        label: "{{ item[0] }}"
      changed_when: true

    - name: Upload it
      blixard.core.blixard_image:
        endpoint: ssh://node1
        name: tiny
        version: "2"
        path: "{{ scratch }}/second.qcow2"
        prefetched: [node2]

- name: Look at its copies
  hosts: blixard
  gather_facts: false
  tasks:
    - name: See that node3 lacks it
      ansible.builtin.import_tasks: tasks/copies.yml
      vars:
        original: "{{ scratch }}/second.qcow2"
        holders: [node1, node2]

- name: Need it on node3 while node1 is off
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Switch node1 off
      ansible.builtin.command:
        argv: ["{{ lab }}", kill, node1]
      changed_when: true

    - name: Start a VM of it on node3
      blixard.core.blixard_vm:
        endpoint: ssh://node3
        name: web3
        node: node3
        state: started
        image: tiny:2
        vcpus: 1
        memory: 128MiB
        user_data: "{{ heartbeat }}"
