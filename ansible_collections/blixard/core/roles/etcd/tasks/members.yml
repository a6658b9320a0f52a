---
# None is ready before a majority runs, so none is waited for here.
- name: Start members that are stopped
  ansible.builtin.systemd_service:
    name: etcd.service
    state: started
    no_block: true
  when: blixard_etcd_own.has_data

- name: Ask etcd for its members
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", members]
  environment:
    ETCDCTL_ENDPOINTS: "{{ blixard_etcd_holders | map(attribute='url') | join(',') }}"
  delegate_to: "{{ blixard_etcd_keeper.host }}"
  run_once: true
  register: blixard_etcd_listed
  changed_when: false
  check_mode: false

- name: Give a vote to a member that an interrupted run has left without
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", promote, "{{ blixard_etcd_url }}:2380"]
  environment:
    ETCDCTL_ENDPOINTS: "{{ blixard_etcd_rows | selectattr(5, 'eq', 'false') | map(attribute=4) | join(',') }}"
  changed_when: true
  when:
    - blixard_etcd_own.has_data
    - blixard_etcd_url ~ ':2380' in blixard_etcd_rows | selectattr(5, 'eq', 'true') | map(attribute=3)
