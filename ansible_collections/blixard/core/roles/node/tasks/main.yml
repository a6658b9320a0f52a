---
- name: Detect the host's current consensus engine
  ansible.builtin.command:
    argv: [ls, "{{ blixard_settings.node.data_dir | default('/var/lib/blixard') }}"]
  register: blixard_data
  changed_when: false
  failed_when: false # a new host has no data directory
  check_mode: false

- name: Refuse to change the consensus engine
  ansible.builtin.fail:
    msg: >-
      The log of {{ inventory_hostname }} is stored by {{ blixard_engines[0] }} and cannot be
      converted to {{ blixard_engine }}. Set "blixard_consensus: {{ blixard_engines[0] }}" in the
      inventory.
  any_errors_fatal: true
  when: blixard_engines | length > 0 and blixard_engine not in blixard_engines

- name: Require the package or the wheel
  ansible.builtin.import_tasks: require_source.yml

- name: Check that the cluster is new enough for this version
  ansible.builtin.include_tasks: level_check.yml
  when: blixard_survey is not defined # the collection's playbooks check before their first change

# Computed once, because the package could be rebuilt on the controller during the run.
- name: Identify the inventory and the version
  ansible.builtin.set_fact:
    blixard_setup_digest: "{{ blixard_setup_inputs | to_json | hash('sha256') }}"

- name: Compare the host with its last complete setup
  ansible.builtin.command:
    argv: [/usr/bin/python3, "-", compare, "{{ blixard_fingerprint | to_json }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'fingerprint.py') }}"
    expand_argument_vars: false
  register: blixard_compared
  changed_when: false
  check_mode: false

- name: Install the system packages
  ansible.builtin.apt:
    name: "{{ blixard_host_packages }}"
    install_recommends: false
    update_cache: true
    cache_valid_time: 3600
  when: blixard_needs_setup | bool

- name: Check the cluster addresses
  ansible.builtin.include_tasks: cluster_addresses.yml
  when: blixard_cluster_ips | length > 0

- name: Synchronize the clock
  ansible.builtin.include_tasks: time.yml
  when: blixard_time_sync | bool
    and (blixard_needs_setup | bool or blixard_ntp_servers | blixard.core.as_list | length > 0)

- name: Mount the NFS exports
  ansible.builtin.include_tasks: nfs.yml
  when: blixard_nfs_mounts | blixard.core.as_list('dict') | length > 0 and not blixard_witness | bool

- name: Install Blixard
  ansible.builtin.include_tasks: install.yml
  when: blixard_needs_setup | bool

- name: Open the firewall ports
  ansible.builtin.include_tasks: firewall.yml
  when:
    - not blixard_needs_setup | bool or blixard_installed.stat.exists or not ansible_check_mode
    - blixard_needs_setup | bool or blixard_firewall != 'auto' or blixard_comparison.firewalls | length > 0

- name: Set up etcd
  ansible.builtin.include_role:
    name: blixard.core.etcd
  when: blixard_consensus == 'etcd'

# In check mode, a new host has no installation to inspect.
- name: Configure and start the daemon
  ansible.builtin.include_tasks: run.yml
  when: not blixard_needs_setup | bool or blixard_installed.stat.exists or not ansible_check_mode
