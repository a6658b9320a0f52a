---
# The node needs one store in its setting backup.stores.
- name: Exercise blixard_backup and blixard_backup_info
  vars:
    vm_name: "itest-saved-{{ nonce }}"
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Make the store
      blixard.core.blixard_backup:
        state: initialized

    - name: Create and start a VM
      blixard.core.blixard_vm:
        name: "{{ vm_name }}"
        state: started
        image: "itest-boot:{{ nonce }}"
        memory: 128MiB

    - name: Plan a backup
      blixard.core.blixard_backup: &wanted
        name: "{{ vm_name }}"
        max_age: 1h
      check_mode: true
      register: planned

    - name: Take it
      blixard.core.blixard_backup: *wanted
      register: taken

    - name: Ask for it again, as a module
      blixard.core.blixard_backup:
        <<: *wanted
        transport: target
      register: again

    - name: Verify it
      blixard.core.blixard_backup:
        name: "{{ vm_name }}"
        state: verified
      register: verified

    - name: Restore it twice
      blixard.core.blixard_backup:
        name: "{{ vm_name }}"
        new_name: "{{ vm_name }}-2"
        state: restored
      loop: [1, 2]
      register: restored

    - name: List it, as a module
      blixard.core.blixard_backup_info:
        name: "{{ vm_name }}"
        transport: target
      register: listed

    - name: Delete it twice
      blixard.core.blixard_backup:
        backup: "{{ taken.backups[0].id }}"
        state: absent
      loop: [1, 2]
      register: deleted

    - name: Each was done once
      ansible.builtin.assert:
        that:
          - planned is changed
          - taken is changed
          - again is not changed
          - listed.backups == verified.backups == again.backups == taken.backups
          - restored.results | map(attribute='changed') == [true, false]
          - restored.results[0].restored == taken.backups[0].id
          - deleted.results | map(attribute='changed') == [true, false]

  always:
    - name: Delete the VMs
      blixard.core.blixard_vm:
        name: "{{ item }}"
        state: absent
        force: true
      loop: ["{{ vm_name }}", "{{ vm_name }}-2"]
