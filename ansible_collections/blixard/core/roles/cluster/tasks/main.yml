---
- name: Get each host's cluster status
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_seen
  changed_when: false
  check_mode: false
  until: blixard_seen.rc == 0 or ansible_check_mode
  retries: 60
  delay: 1
  failed_when: blixard_seen.rc != 0 and not ansible_check_mode

- name: Ask the daemon for the node's name
  ansible.builtin.command:
    argv: [blixard, cert, show, --quiet]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_named
  changed_when: false
  check_mode: false
  when: blixard_seen.rc == 0 and not blixard_surveyed_name

# In check mode a new host has no daemon yet.
- name: Form the cluster
  ansible.builtin.include_tasks:
    file: join.yml
    apply:
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  when: ansible_play_hosts | map('extract', hostvars, ['blixard_seen', 'rc']) | select | length == 0
