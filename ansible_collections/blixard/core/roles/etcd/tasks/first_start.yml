---
# With etcd, a running daemon cannot change its cluster. It creates or joins a cluster at its first
# start.
- name: Check whether etcd contains a cluster's log
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", ctl, get, --prefix, --keys-only, --limit=1, "{{ blixard_etcd_prefix }}/"]
  run_once: true
  register: blixard_etcd_log
  changed_when: false

- name: Choose the host that enrols the other hosts
  ansible.builtin.set_fact:
    blixard_etcd_seed: >-
      {{ blixard_etcd_views | selectattr('is_node') | map(attribute='host') | first | default(inventory_hostname) }}
  run_once: true

- name: Refuse to create a second cluster
  ansible.builtin.fail:
    msg: >-
      etcd contains the log of a cluster, but none of the cluster's nodes is reachable. Start one of
      the nodes, so that this host can join.
  when: blixard_etcd_log.stdout | length > 0 and blixard_etcd_views | selectattr('is_node') | length == 0

- name: Start the first daemon, which creates the cluster if necessary
  ansible.builtin.systemd_service:
    name: blixardd.service
    state: started
    daemon_reload: true
  delegate_to: "{{ blixard_etcd_seed }}"
  run_once: true

- name: Wait until the cluster has a leader
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  delegate_to: "{{ blixard_etcd_seed }}"
  run_once: true
  register: blixard_etcd_cluster
  changed_when: false
  until: >-
    blixard_etcd_cluster.rc == 0
    and (blixard_etcd_cluster.stdout | from_json).members | selectattr('leads') | length > 0
  retries: 90
  delay: 1

- name: Join the cluster
  ansible.builtin.include_tasks: join.yml
  when: inventory_hostname != blixard_etcd_seed
