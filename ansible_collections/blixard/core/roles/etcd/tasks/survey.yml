---
# The daemon cannot be asked, because it does not start without etcd.
- name: Read the name that the daemon has recorded
  ansible.builtin.command:
    argv: [cat, "{{ blixard_etcd_node_data }}/pki/node-name"]
  register: blixard_etcd_named
  changed_when: false
  failed_when: false # a new host has no name yet
  check_mode: false

- name: Inspect the host
  ansible.builtin.script:
    cmd: >-
      blixard-etcd.sh survey {{ inventory_hostname | quote }} {{ blixard_etcd_node_data | quote }}
      {{ blixard_etcd_address | quote }}
  register: blixard_etcd_seen
  changed_when: false
  check_mode: false

- name: Query the hosts that are not part of this run
  ansible.builtin.script:
    cmd: blixard-etcd.sh survey {{ item | quote }} {{ blixard_etcd_node_data | quote }}
  loop: "{{ blixard_etcd_left_out }}"
  delegate_to: "{{ item }}"
  run_once: true
  register: blixard_etcd_others
  changed_when: false
  ignore_unreachable: true
  ignore_errors: true # With run_once, an unreachable host would otherwise still end the play.
  check_mode: false

- name: Record the status of the hosts
  ansible.builtin.set_fact:
    blixard_etcd_views: >-
      {{ (ansible_play_hosts | map('extract', hostvars, 'blixard_etcd_seen') + blixard_etcd_others.results)
         | selectattr('rc', 'defined') | map(attribute='stdout') | map('from_json') }}
    blixard_etcd_listed: {}
  run_once: true
