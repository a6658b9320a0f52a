---
- name: Ask systemd whether etcd runs
  ansible.builtin.command:
    argv: [systemctl, is-active, etcd.service, blixard-etcd-backup.timer]
  register: units
  changed_when: false
  failed_when: (units.stdout_lines == ['active', 'active']) != (inventory_hostname in members)

- name: Check that each member knows the same voters
  ansible.builtin.command:
    argv: "{{ etcdctl + as_client + ['member', 'list'] }}"
  register: listed
  changed_when: false
  failed_when: >-
    listed.stdout_lines | map('split', ', ') | selectattr(5, 'eq', 'false') | map(attribute=2) | sort != members
    or listed.stdout_lines | length != members | length
  when: inventory_hostname in members
