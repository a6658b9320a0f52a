---
# Restore a VM from a backup, and start it:
#   ansible-playbook blixard.core.restore -e restore_vm=web1
#   ansible-playbook blixard.core.restore -e restore_vm=web1 -e restore_new_name=web1-check
# An existing VM with that name is not changed. With -e restore_replace=true, every run verifies the
# backup, stops the VM and replaces its disks.
- name: Restore a VM
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    restore_backup: "" # the backup ID; the default is the newest good backup
    restore_store: "" # required if there are several stores
    restore_node: "" # the node that opens the store, if the nodes do not share it
    restore_new_name: ""
    restore_replace: false
    restore_keep_identity: false # also keep the UUID and addresses of another cluster's VM, or under a new name
    restore_new_identity: false # create a copy, even under the name of a deleted VM
    restore_labels_from_backup: false # otherwise a copy has no labels, and a replaced VM keeps its own
    restore_drop_labels: [] # keys of the labels to omit; "*" omits all labels
    restore_start: true
    # The lookup keeps a name such as "007" unchanged when an AWX survey supplies it.
    chosen_vm: "{{ lookup('blixard.core.answer', 'restore_vm') }}"
    chosen_backup: "{{ lookup('blixard.core.answer', 'restore_backup') }}"
    chosen_store: "{{ lookup('blixard.core.answer', 'restore_store') }}"
    chosen_node: "{{ lookup('blixard.core.answer', 'restore_node') }}"
    chosen_new_name: "{{ lookup('blixard.core.answer', 'restore_new_name') }}"
    chosen_drops: "{{ lookup('blixard.core.answer', 'restore_drop_labels') }}"
    restored_name: "{{ chosen_new_name or chosen_vm }}"
  module_defaults:
    group/blixard.core.all:
      caller: "{{ blixard_job | default(omit) }}"
  tasks:
    - name: List the backups of the VM
      blixard.core.blixard_backup_info:
        name: "{{ chosen_vm }}"
        store: "{{ chosen_store }}"
        node: "{{ chosen_node }}"
      register: found

    - name: Fail if the VM has no backup
      ansible.builtin.fail:
        msg: "The store has no backup of a VM '{{ chosen_vm }}'. To list its backups, run: blixard vm backup list"
      when: not chosen_vm or found.backups | length == 0

    - name: Choose the backup
      ansible.builtin.set_fact:
        restored_id: "{{ chosen_backup or found.default_backup }}"

    - name: Check whether the VM exists
      blixard.core.blixard_vm_info:
        name: "{{ restored_name }}"
      register: there

    - name: Prepare the in-place restore
      when: restore_replace | bool and there.vms | length > 0
      block:
        - name: Fail if the backups are bad, or belong to another VM or cluster
          ansible.builtin.fail:
            msg: >-
              This cluster has no backup of the VM that is now called {{ chosen_vm }}, or only bad backups.
              To use one of
              {{ found.backups[-5:] | map(attribute='id') | join(', ') }}, set restore_backup.
          when: not restored_id

        - name: Fail if the VM has snapshots
          ansible.builtin.fail:
            msg: "{{ restored_name }} has snapshots, which would be lost with its disks. Delete them first."
          when: there.vms[0].snapshots | length > 0

        - name: Show which VM is overwritten
          ansible.builtin.debug:
            msg: >-
              Backup {{ restored_id }} of {{ chosen_vm }} overwrites the disks and hardware of VM {{ restored_name }}

        - name: Try the restore in check mode, which warns if the VM still runs
          blixard.core.blixard_backup:
            name: "{{ chosen_vm }}"
            # Without an ID, the cluster also refuses to discard a damaged VM's newer replica.
            backup: "{{ [restored_id if chosen_new_name else chosen_backup] | select | list }}"
            store: "{{ chosen_store }}"
            node: "{{ chosen_node }}"
            state: restored
            new_name: "{{ chosen_new_name or omit }}"
            replace: true
            keep_identity: "{{ restore_keep_identity }}"
            new_identity: "{{ restore_new_identity }}"
            labels_from_backup: "{{ restore_labels_from_backup }}"
            start: "{{ restore_start }}"
          check_mode: true
          diff: false
          changed_when: false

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
            stop_timeout: 60 # A damaged guest may not shut down, and its disks are replaced anyway.

    - name: Restore the backup
      blixard.core.blixard_backup:
        name: "{{ chosen_vm }}"
        backup: "{{ [restored_id] | select | list }}"
        store: "{{ chosen_store }}"
        node: "{{ chosen_node }}"
        state: restored
        new_name: "{{ chosen_new_name or omit }}"
        replace: "{{ restore_replace }}"
        keep_identity: "{{ restore_keep_identity }}"
        new_identity: "{{ restore_new_identity }}"
        labels_from_backup: "{{ restore_labels_from_backup }}"
        drop_labels: >-
          {{ chosen_drops | split(',') | map('trim') | select if chosen_drops is string else chosen_drops }}
        start: "{{ restore_start }}"
      register: restored

    - name: Save the VM as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_vm: "{{ restored.vm }}"
        aggregate: false

    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ restored.msg }}{{ '' if restored is changed else '; see restore_replace and restore_new_name' }}"
