---
# This is stored as a fact because custom tasks may gather the host's facts again.
- name: Decide whether the host changes its Debian release
  ansible.builtin.set_fact:
    blixard_changes_release: >-
      {{ blixard_release_unfinished or blixard_debian_release | string == '13' and blixard_release == 'Debian 12' }}

- name: Check the host's guests, upgrades and reboot status
  ansible.builtin.include_tasks: needs.yml
  when: blixard_own.nodes is defined

- name: Look for an unfinished turn
  ansible.builtin.import_tasks: baseline_read.yml

- name: Record the work that this host needs
  ansible.builtin.set_fact:
    blixard_failure: ""
    blixard_done: false
    blixard_serviced: false
    blixard_reboots: false
    blixard_runs_etcd: "{{ ansible_local.blixard_etcd.member | default(false) }}"
    blixard_work:
      host: "{{ inventory_hostname }}"
      node: "{{ blixard_member }}"
      why: "{{ blixard_why | default([]) }}"
      outdated: "{{ blixard_to_renew }}"
      packages: "{{ blixard_due }}"
      left: "{{ blixard_left }}"
      unchecked: "{{ blixard_has_baseline }}"
      cordoned: "{{ blixard_left and blixard_record.state == 'cordoned' }}"
      due: "{{ blixard_has_work and blixard_is_approved }}"
      unapproved: "{{ blixard_has_work and not blixard_is_approved }}"
      steers: "{{ blixard_steers }}"
      plan: "{{ blixard_plan.operation | default(none) }}"
      homes: >-
        {{ blixard_vms.vms | default([]) | selectattr('home', 'eq', blixard_member) | map(attribute='spec.name') }}
    # Prepare this report in advance, because an unreachable host cannot run tasks.
    blixard_loss:
      host: "{{ inventory_hostname }}"
      node: "{{ blixard_member }}"
      result: lost
      message: >-
        the host became unreachable. Bring it back, and run the playbook again
