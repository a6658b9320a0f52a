---
- name: Check the variables
  ansible.builtin.fail:
    msg: "Cannot recover the site: {{ blixard_recover_objections | join('; ') }}"
  vars:
    blixard_recover_objections: "{{ blixard_recover_checks | selectattr('fails') | map(attribute='message') | list }}"
    blixard_recover_checks:
      - fails: "{{ not blixard_recover_keys | default('') }}"
        message: set blixard_recover_keys to your copy of the pki directory
      - fails: "{{ [blixard_recover_state_file, blixard_recover_bucket] | select | list | length != 1 }}"
        message: set either blixard_recover_state_file or blixard_recover_bucket
      - fails: "{{ blixard_consensus | default('raft') == 'etcd' }}"
        message: a state backup can be restored only with blixard_consensus set to raft
      - fails: "{{ groups[blixard_group | default('blixard')] | default([]) is not subset(ansible_play_hosts) }}"
        message: run the playbook on all hosts, because the VMs of a missing host would be given to the others
  run_once: true
  when: blixard_recover_objections | length > 0

- name: Ask each host for its cluster
  ansible.builtin.command:
    argv: [blixard, cluster, recovery, status, --output, json]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_recover_seen
  changed_when: false
  failed_when: false # a new host has no daemon
  check_mode: false

- name: Refuse to mix a rehearsal with another cluster
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} belongs to
      {{ 'a rehearsal' if blixard_recover_is_rehearsing else 'a cluster that is not a rehearsal' }}.
      Check the inventory and blixard_recover_rehearsal, or reinstall the host.
  when:
    - blixard_recover_has_daemon
    - not blixard_recover_status.is_empty
    - blixard_recover_is_rehearsing != blixard_recover_rehearsal | bool

# A node of the running site fails the query if it has no quorum.
- name: Refuse a rehearsal on a host that was installed for another purpose
  ansible.builtin.command:
    argv: [grep, '^read_only = true', /etc/blixard/blixard.toml]
  changed_when: false
  check_mode: false
  when:
    - blixard_recover_rehearsal | bool
    - not blixard_recover_has_daemon
    - blixard_recover_seen.stderr | default('') is truthy
