---
- name: Gather the host's facts
  ansible.builtin.setup:
    gather_subset: [min]
  register: blixard_recovery_reached
  ignore_unreachable: true
  any_errors_fatal: false # Otherwise an unreachable host ends the play, even if it is ignored.

- name: Read the data directory, and ask the daemon
  when: blixard_recovery_reached is reachable
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  check_mode: false
  block:
    - name: Read the data directory, if Blixard is installed
      ansible.builtin.shell:
        cmd: if command -v blixardd >/dev/null; then blixardd --examine; fi
      register: blixard_recovery_examined
      changed_when: false
      failed_when: false

    - name: Ask the daemon for the cluster's status
      ansible.builtin.command:
        argv: [blixard, status, --all, --output, json]
      register: blixard_recovery_status
      changed_when: false
      failed_when: false # the daemon may be down, or have no quorum

- name: Record the findings
  ansible.builtin.set_fact:
    blixard_recovery_found:
      host: "{{ inventory_hostname }}"
      is_reachable: "{{ blixard_recovery_reached is reachable }}"
      error: >-
        {{ blixard_recovery_reached.msg if blixard_recovery_reached is unreachable
           else blixard_recovery_examined.stderr_lines | last | default('blixardd --examine has failed')
           if blixard_recovery_examined.rc != 0 else '' }}
      report: "{{ blixard_recovery_examined.stdout | default('{}', true) | from_json }}"
      status: "{{ blixard_recovery_status.stdout | default('{}', true) | from_json }}"
      node: >-
        {{ (blixard_settings | default({})).node.name | default('') or ansible_facts.hostname | default('') | lower }}
      role: "{{ blixard_member_role | default('') }}"
      is_witness: "{{ blixard_witness | default(false) | bool }}"
      can_install: "{{ [blixard_deb | default(''), blixard_wheel | default('')] is any }}"
