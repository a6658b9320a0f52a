---
- name: Note the guests
  ansible.builtin.import_playbook: ../shared/note.yml

- name: Look at the VMs' host
  hosts: node2
  gather_facts: false
  tasks:
    - name: See that web1 alone runs, and here
      ansible.builtin.assert:
        that:
          - before | list == ['web1']
          - before.web1.host == 'node2'
        quiet: true

    - name: Measure web1
      ansible.builtin.import_tasks: tasks/measure.yml
      vars:
        expected: [vcpu.current=1, balloon.maximum=196608, capacity=1073741824, capacity=67108864]

    - name: Ask libvirt for the UUID of db1
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, domuuid, db1]
      register: uuid
      changed_when: false

    - name: Ask qemu-img about its disk
      ansible.builtin.command:
        argv: [qemu-img, info, --output, json, "/var/lib/blixard/vms/{{ uuid.stdout | trim }}/root.qcow2"]
      register: disk
      changed_when: false

    - name: Hash what the disk is a layer on
      ansible.builtin.command:
        argv: [sha256sum, "{{ (disk.stdout | from_json)['backing-filename'] }}"]
      register: there
      changed_when: false

    - name: Hash the image
      ansible.builtin.command:
        argv: [sha256sum, "{{ guest_image }}"]
      delegate_to: localhost
      register: here
      changed_when: false

    - name: See that it is the image, and that the disk has the snapshot
      ansible.builtin.assert:
        that:
          - there.stdout.split()[0] == here.stdout.split()[0]
          - (disk.stdout | from_json).snapshots | length == 1
        quiet: true
