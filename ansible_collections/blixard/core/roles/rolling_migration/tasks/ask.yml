---
# Gather facts here, because at the start of the play a host that is booting would be dropped as
# unreachable.
- name: Gather the host's facts
  ansible.builtin.setup:
    gather_subset: [min]
  ignore_unreachable: true

- name: Query the hosts' daemons
  ansible.builtin.include_tasks: daemons.yml

- name: Wait for a host that an earlier run rebooted
  ansible.builtin.include_tasks: booting.yml
  when: blixard_own.nodes is not defined and blixard_member in blixard_expected

- name: Query the daemons again after a host has come back
  ansible.builtin.include_tasks: daemons.yml
  when: ansible_play_hosts | map('extract', hostvars) | selectattr('blixard_booted', 'defined') | length > 0
