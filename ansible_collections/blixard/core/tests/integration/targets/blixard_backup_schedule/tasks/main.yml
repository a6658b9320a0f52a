---
# The node needs one store in its setting backup.stores.
- name: Exercise blixard_backup_schedule
  vars:
    own_name: "itest-often-{{ nonce }}"
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Make the store
      blixard.core.blixard_backup:
        state: initialized

    - name: Create and start a VM
      blixard.core.blixard_vm:
        name: "{{ own_name }}"
        state: started
        image: "itest-boot:{{ nonce }}"
        memory: 128MiB

    - name: Plan a schedule
      blixard.core.blixard_backup_schedule: &wanted
        name: "{{ own_name }}"
        vms: ["{{ own_name }}"]
        every: 1 day
        keep: {last: 1}
      check_mode: true
      register: planned

    - name: Make it
      blixard.core.blixard_backup_schedule: *wanted
      register: made

    - name: Wait for its first backup, as a module
      blixard.core.blixard_backup_schedule:
        <<: *wanted
        transport: target
      register: again
      until: again.schedule.vms[0].backup != ''
      retries: 300
      delay: 1

    - name: Prune it
      blixard.core.blixard_backup_schedule:
        name: "{{ own_name }}"
        state: pruned
      register: pruned

    - name: It was made once, and keeps its backup
      ansible.builtin.assert:
        that:
          - planned is changed
          - planned.diff == made.diff
          - again is not changed
          - pruned is not changed
          - pruned.kept | map(attribute='id') == [again.schedule.vms[0].backup]

    - name: Delete the backup
      blixard.core.blixard_backup:
        backup: "{{ pruned.kept[0].id }}"
        state: absent

  always:
    - name: Delete the schedule
      blixard.core.blixard_backup_schedule:
        name: "{{ own_name }}"
        state: absent

    - name: Delete the VM
      blixard.core.blixard_vm:
        name: "{{ own_name }}"
        state: absent
        force: true
