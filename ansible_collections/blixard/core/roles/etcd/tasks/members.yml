---
# Do not wait, because no member becomes ready until a quorum is running.
- name: Start members that are stopped
  ansible.builtin.systemd_service:
    name: etcd.service
    state: started
    no_block: true
  when: blixard_etcd_own.has_data

- name: List the etcd members
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", members]
  environment:
    ETCDCTL_ENDPOINTS: "{{ blixard_etcd_holders | map(attribute='url') | join(',') }}"
  delegate_to: "{{ blixard_etcd_keeper.host }}"
  run_once: true
  register: blixard_etcd_listed
  changed_when: false
  check_mode: false

- name: Promote a learner that an interrupted run left behind
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", promote, "{{ blixard_etcd_url }}:2380"]
  environment:
    ETCDCTL_ENDPOINTS: "{{ blixard_etcd_rows | selectattr(5, 'eq', 'false') | map(attribute=4) | join(',') }}"
  changed_when: true
  when:
    - blixard_etcd_own.has_data
    - blixard_etcd_url ~ ':2380' in blixard_etcd_rows | selectattr(5, 'eq', 'true') | map(attribute=3)
