---
# On etcd a daemon cannot change its cluster while it runs: it founds one or joins one at its first start.
- name: Look whether etcd has a cluster's log
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", ctl, get, --prefix, --keys-only, --limit=1, "{{ blixard_etcd_prefix }}/"]
  run_once: true
  register: blixard_etcd_log
  changed_when: false

- name: Choose the host that lets the others in
  ansible.builtin.set_fact:
    blixard_etcd_seed: >-
      {{ blixard_etcd_views | selectattr('is_node') | map(attribute='host') | first | default(inventory_hostname) }}
  run_once: true

- name: Refuse to found a second cluster
  ansible.builtin.fail:
    msg: etcd has the log of a cluster, and none of its nodes answers. Bring one back, which lets this host in.
  when: blixard_etcd_log.stdout | length > 0 and blixard_etcd_views | selectattr('is_node') | length == 0

- name: Found the cluster, or see that it runs
  ansible.builtin.systemd_service:
    name: blixardd.service
    state: started
    daemon_reload: true
  delegate_to: "{{ blixard_etcd_seed }}"
  run_once: true

- name: Wait until it has a leader
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  delegate_to: "{{ blixard_etcd_seed }}"
  run_once: true
  register: blixard_etcd_cluster
  changed_when: false
  until: >-
    blixard_etcd_cluster.rc == 0
    and (blixard_etcd_cluster.stdout | from_json).members | selectattr('leads') | length > 0
  retries: 90
  delay: 1

- name: Join it
  ansible.builtin.include_tasks: join.yml
  when: inventory_hostname != blixard_etcd_seed
