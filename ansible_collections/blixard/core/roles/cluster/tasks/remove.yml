---
- name: Gather the host's facts
  ansible.builtin.setup:
    gather_subset: [min]
  register: blixard_reached
  ignore_unreachable: true

- name: Get the host's cluster status
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_seen
  changed_when: false
  failed_when: false
  check_mode: false
  when: blixard_reached is reachable

- name: Ask the daemon for the node's name
  ansible.builtin.command:
    argv: [blixard, cert, show, --quiet]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_named
  changed_when: false
  check_mode: false
  failed_when: false
  when: blixard_reached is reachable

- name: Record the host's view of the cluster
  ansible.builtin.set_fact:
    blixard_view: "{{ blixard_own_view if blixard_seen.rc | default(1) == 0 else {} }}"

- name: Stop if no other member can remove the node
  ansible.builtin.fail:
    msg: >-
      Cannot remove {{ blixard_remove }}: no other host of this run is in contact with the cluster's leader.
      Check --limit, and run "blixard cluster status" on the hosts.
  run_once: true
  when: blixard_removers | length == 0

- name: Continue on one of the remaining members
  ansible.builtin.include_tasks:
    file: remove_member.yml
    apply:
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  when: inventory_hostname == blixard_removers[0].host

- name: Stop the daemon and etcd on the removed host, and delete its etcd keys
  ansible.builtin.command:
    argv:
      - /usr/local/sbin/blixard-etcd
      - leave
      - "{{ (blixard_settings | default({})).node.data_dir | default('/var/lib/blixard') }}"
  changed_when: true
  when:
    - blixard_reached is reachable
    - blixard_has_etcd and blixard_member == blixard_remove
    - hostvars[blixard_removers[0].host].blixard_gone | default(false)
