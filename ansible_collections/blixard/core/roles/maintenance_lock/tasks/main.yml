---
- name: Ask the daemon for the node's name
  ansible.builtin.command:
    argv: [blixard, cert, show, --quiet]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_lock_node
  changed_when: false
  failed_when: false # a new host has no daemon

# A named owner's lock keeps its reason and its time to live.
- name: Acquire the maintenance lock
  blixard.core.blixard_maintenance_lock:
    nodes: "{{ [blixard_lock_node.stdout] if blixard_lock_node_goes_down | bool else omit }}"
    owner: "{{ blixard_lock_owner or omit }}"
    reason: "{{ omit if blixard_lock_owner else blixard_lock_reason }}"
    ttl: "{{ omit if blixard_lock_owner else blixard_lock_ttl }}"
    quorum: "{{ blixard_lock_quorum if blixard_lock_node_goes_down | bool else 'ignore' }}"
    skip_if: [no_daemon, no_quorum]
    lock_timeout: "{{ blixard_lock_timeout }}"
    wait_timeout: "{{ blixard_lock_quorum_timeout }}"
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_host_lock
  changed_when: false
  when: not ansible_check_mode and blixard_lock_node.rc == 0
