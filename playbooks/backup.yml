---
# Back up the VMs that have no backup from the last hour. The VMs keep running:
#   ansible-playbook blixard.core.backup
#   ansible-playbook blixard.core.backup -e backup_labels=tier=db -e backup_store=nas -e backup_verify=true
# After a failure, run the playbook again to back up the remaining VMs.
- name: Back up VMs
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    backup_vm: "" # the name of one VM
    backup_labels: "" # or labels, such as tier=db,stage=prod; the default is all VMs
    backup_store: "" # required if there are several stores
    backup_max_age: 1h # skip VMs with a backup at most this old; 0 always takes a backup
    backup_verify: false # read the backups back to verify them
    # The lookup keeps a name such as "007" unchanged when an AWX survey supplies it.
    chosen_vm: "{{ lookup('blixard.core.answer', 'backup_vm') }}"
    chosen_labels: "{{ lookup('blixard.core.answer', 'backup_labels') }}"
  module_defaults:
    group/blixard.core.all:
      caller: "{{ blixard_job | default(omit) }}"
  tasks:
    # Otherwise a scheduled job with a mistyped label would succeed, and never take a backup.
    - name: Check the labels
      when: chosen_labels is truthy
      block:
        - name: List the VMs with the labels
          blixard.core.blixard_vm_info:
            labels: "{{ chosen_labels }}"
          register: labelled

        - name: Fail if no VM has the labels
          ansible.builtin.fail:
            msg: "No VM has the labels {{ chosen_labels }}, so nothing was backed up. Correct backup_labels."
          when: labelled.vms | length == 0

    - name: Take the backups
      blixard.core.blixard_backup:
        name: "{{ chosen_vm or omit }}"
        labels: "{{ chosen_labels or omit }}"
        all: "{{ omit if chosen_vm or chosen_labels else true }}"
        store: "{{ lookup('blixard.core.answer', 'backup_store') }}"
        max_age: "{{ lookup('blixard.core.answer', 'backup_max_age') }}"
      register: backed_up

    - name: Verify the backups
      blixard.core.blixard_backup:
        name: "{{ item.name }}"
        backup: "{{ item.id }}"
        store: "{{ item.store }}"
        state: verified
      loop: "{{ backed_up.backups }}"
      loop_control:
        label: "{{ item.name }}: {{ item.id }}"
      when: backup_verify | bool

    - name: Save the backup IDs as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_backups: "{{ backed_up.backups | items2dict(key_name='name', value_name='id') }}"
        aggregate: false

    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ backed_up.msg }}"
