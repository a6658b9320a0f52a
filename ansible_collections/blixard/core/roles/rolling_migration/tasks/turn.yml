---
- name: Process the batch unless an earlier host has failed
  ansible.builtin.include_tasks: host.yml
  when:
    - inventory_hostname in blixard_turn
    - ansible_play_hosts | length == ansible_play_hosts_all | length
    - ansible_play_hosts | map('extract', hostvars, 'blixard_failure') | select | length == 0
