---
- name: Verify the deletion
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that libvirt has no domain
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, list, --all, --name]
      register: domains
      changed_when: false
      failed_when: domains.rc != 0 or domains.stdout.split() | length > 0

    - name: List the files of VMs and volumes
      ansible.builtin.command:
        argv: [find, /var/lib/blixard, -type, f, (, -path, "*/vms/*", -o, -path, "*/volumes/*", )]
      register: left
      changed_when: false

    - name: Check that only the volume and its capture marker are left
      ansible.builtin.assert:
        that: >-
          left.stdout_lines | map('regex_replace', '[0-9a-f-]{36}', 'UUID') | sort
          == ([volume, volume ~ '.age'] if inventory_hostname == 'node2' else [])
        fail_msg: "{{ left.stdout_lines }}"
        quiet: true
      vars:
        volume: /var/lib/blixard/volumes/UUID.qcow2
