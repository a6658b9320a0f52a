---
- name: Look what it runs, and what it needs
  ansible.builtin.include_tasks: needs.yml
  when: blixard_own.nodes is defined

- name: Note what this host is to go through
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
      packages: "{{ blixard_due }}"
      left: "{{ blixard_left }}"
      due: >-
        {{ blixard_why | default([]) | length > 0 or blixard_to_upgrade or blixard_left }}
      steers: "{{ blixard_steers }}"
      plan: "{{ blixard_plan.operation | default(none) }}"
      homes: >-
        {{ blixard_vms.vms | default([]) | selectattr('home', 'eq', blixard_member) | map(attribute='spec.name') }}
    # Once it is lost, it can say nothing itself.
    blixard_loss:
      host: "{{ inventory_hostname }}"
      node: "{{ blixard_member }}"
      result: lost
      message: >-
        it did not answer any more. Bring it back, and start the run again, which goes on there. Or have it take
        VMs by: blixard node uncordon {{ blixard_member }}
