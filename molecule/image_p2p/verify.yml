---
- name: Verify the image replicas
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that each host has the image
      ansible.builtin.import_tasks: tasks/copies.yml
      vars:
        original: "{{ guest_image }}"
        holders: [node1, node2, node3]

    - name: Check that qemu-img finds no errors in the image
      ansible.builtin.command:
        argv: [qemu-img, check, "{{ stored.stdout.split()[1] }}"]
      changed_when: false
