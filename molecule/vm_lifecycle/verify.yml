---
- name: Record the state of the guests
  ansible.builtin.import_playbook: ../shared/note.yml

- name: Verify the VMs' host
  hosts: node2
  gather_facts: false
  tasks:
    - name: Check that only web1 runs, and on this host
      ansible.builtin.assert:
        that:
          - before | list == ['web1']
          - before.web1.host == 'node2'
        quiet: true

    - name: Check the resources of web1
      ansible.builtin.import_tasks: tasks/measure.yml
      vars:
        expected: [vcpu.current=1, balloon.maximum=196608, capacity=1073741824, capacity=67108864]

    - name: Ask libvirt for the UUID of db1
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, domuuid, db1]
      register: uuid
      changed_when: false

    - name: Inspect the disk of db1 with qemu-img
      ansible.builtin.command:
        argv: [qemu-img, info, --output, json, "/var/lib/blixard/vms/{{ uuid.stdout | trim }}/root.qcow2"]
      register: disk
      changed_when: false

    - name: Hash the disk's backing file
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

    - name: Check that the backing file is the image, and that the disk has the snapshot
      ansible.builtin.assert:
        that:
          - there.stdout.split()[0] == here.stdout.split()[0]
          - (disk.stdout | from_json).snapshots | length == 1
        quiet: true
