---
- name: Get each host's cluster status
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  register: blixard_seen
  changed_when: false
  check_mode: false
  until: blixard_seen.rc == 0 or ansible_check_mode
  retries: 60
  delay: 1
  failed_when: blixard_seen.rc != 0 and not ansible_check_mode

# In check mode a new host has no daemon yet.
- name: Form the cluster
  ansible.builtin.include_tasks: join.yml
  when: ansible_play_hosts | map('extract', hostvars, ['blixard_seen', 'rc']) | select | length == 0
