---
- name: Look at the copies
  hosts: blixard
  gather_facts: false
  tasks:
    - name: See that each host has the image
      ansible.builtin.import_tasks: tasks/copies.yml
      vars:
        original: "{{ guest_image }}"
        holders: [node1, node2, node3]

    - name: See that qemu-img finds it whole
      ansible.builtin.command:
        argv: [qemu-img, check, "{{ stored.stdout.split()[1] }}"]
      changed_when: false
