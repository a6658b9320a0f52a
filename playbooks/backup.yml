---
# Back up the VMs that have no backup of the last hour, while they run:
#   ansible-playbook blixard.core.backup
#   ansible-playbook blixard.core.backup -e backup_labels=tier=db -e backup_store=nas -e backup_verify=true
# Run it again after a failure: it goes on with the VMs that are left.
- name: Back up VMs
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    backup_vm: "" # the name of one VM
    backup_labels: "" # or those with labels, as tier=db,stage=prod; without either, all
    backup_store: "" # where there are several
    backup_max_age: 1h # a backup this new is enough; 0: always take one
    backup_verify: false # read the backups once more
    # The lookup keeps a name such as "007" unchanged when an AWX survey supplies it.
    chosen_vm: "{{ lookup('blixard.core.answer', 'backup_vm') }}"
    chosen_labels: "{{ lookup('blixard.core.answer', 'backup_labels') }}"
  module_defaults:
    group/blixard.core.all:
      caller: "{{ blixard_job | default(omit) }}"
  tasks:
    - name: Take the backups
      blixard.core.blixard_backup:
        name: "{{ chosen_vm or omit }}"
        labels: "{{ chosen_labels or omit }}"
        all: "{{ omit if chosen_vm or chosen_labels else true }}"
        store: "{{ lookup('blixard.core.answer', 'backup_store') }}"
        max_age: "{{ lookup('blixard.core.answer', 'backup_max_age') }}"
      register: backed_up

    - name: Verify them
      blixard.core.blixard_backup:
        name: "{{ item.name }}"
        backup: "{{ item.id }}"
        store: "{{ item.store }}"
        state: verified
      loop: "{{ backed_up.backups }}"
      loop_control:
        label: "{{ item.name }}: {{ item.id }}"
      when: backup_verify | bool

    - name: Save the ids for who comes next
      ansible.builtin.set_stats:
        data:
          blixard_backups: "{{ backed_up.backups | items2dict(key_name='name', value_name='id') }}"
        aggregate: false

    - name: Say what was done
      ansible.builtin.debug:
        msg: "{{ backed_up.msg }}"
