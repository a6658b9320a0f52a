---
# Make a VM of a backup, and start it:
#   ansible-playbook blixard.core.restore -e restore_vm=web1
#   ansible-playbook blixard.core.restore -e restore_vm=web1 -e restore_new_name=web1-check
# A VM that has the name is left as it is. With -e restore_replace=true it is stopped and gets the disks of the
# backup, each time, once that is known to be whole.
- name: Restore a VM
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    restore_backup: "" # its id; by default the newest
    restore_store: "" # where there are several
    restore_node: "" # the node that opens the store, where nodes do not share it
    restore_new_name: ""
    restore_replace: false
    restore_keep_identity: false # the UUID and the addresses of a VM that is gone
    restore_drop_labels: [] # keys of labels that the VM does not get; "*" stands for all
    restore_start: true
    # The lookup keeps a name such as "007" unchanged when an AWX survey supplies it.
    chosen_vm: "{{ lookup('blixard.core.answer', 'restore_vm') }}"
    chosen_backup: "{{ lookup('blixard.core.answer', 'restore_backup') }}"
    chosen_store: "{{ lookup('blixard.core.answer', 'restore_store') }}"
    chosen_node: "{{ lookup('blixard.core.answer', 'restore_node') }}"
    chosen_new_name: "{{ lookup('blixard.core.answer', 'restore_new_name') }}"
    restored_name: "{{ chosen_new_name or chosen_vm }}"
  module_defaults:
    group/blixard.core.all:
      caller: "{{ blixard_job | default(omit) }}"
  tasks:
    - name: Look for its backups
      blixard.core.blixard_backup_info:
        name: "{{ chosen_vm }}"
        store: "{{ chosen_store }}"
        node: "{{ chosen_node }}"
      register: found

    - name: Stop if there is none
      ansible.builtin.fail:
        msg: The store has no backup of a VM '{{ chosen_vm }}'. blixard vm backup list shows what it has.
      when: not chosen_vm or found.backups | length == 0

    - name: Choose the backup
      ansible.builtin.set_fact:
        restored_id: "{{ chosen_backup or found.default_backup }}"

    - name: Look for a VM that it replaces
      blixard.core.blixard_vm_info:
        name: "{{ restored_name }}"
      register: there

    - name: Make way for it
      when: restore_replace | bool and there.vms | length > 0
      block:
        - name: Leave it running if the backups are those of another VM or cluster
          ansible.builtin.fail:
            msg: >-
              This cluster has no backup of the VM that is now called {{ chosen_vm }}. To use one of
              {{ found.backups[-5:] | map(attribute='id') | join(', ') }}, set restore_backup.
          when: not restored_id

        - name: Leave it running if its snapshots stand in the way
          ansible.builtin.fail:
            msg: "{{ restored_name }} has snapshots, which would go with its disks. Delete them first."
          when: there.vms[0].snapshots | length > 0

        - name: Verify the backup while the VM still runs
          blixard.core.blixard_backup:
            name: "{{ chosen_vm }}"
            backup: "{{ restored_id }}"
            store: "{{ chosen_store }}"
            node: "{{ chosen_node }}"
            state: verified

        - name: Stop the VM
          blixard.core.blixard_vm:
            name: "{{ restored_name }}"
            state: stopped

    - name: Restore it
      blixard.core.blixard_backup:
        name: "{{ chosen_vm }}"
        backup: "{{ [restored_id] | select | list }}"
        store: "{{ chosen_store }}"
        node: "{{ chosen_node }}"
        state: restored
        new_name: "{{ chosen_new_name }}"
        replace: "{{ restore_replace }}"
        keep_identity: "{{ restore_keep_identity }}"
        drop_labels: "{{ restore_drop_labels }}"
        start: "{{ restore_start }}"
      register: restored

    - name: Save the VM for who comes next
      ansible.builtin.set_stats:
        data:
          blixard_vm: "{{ restored.vm }}"
        aggregate: false

    - name: Say what was done
      ansible.builtin.debug:
        msg: "{{ restored.msg }}{{ '' if restored is changed else '; see restore_replace and restore_new_name' }}"
