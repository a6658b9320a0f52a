---
- name: Query the hosts
  ansible.builtin.include_tasks: ask.yml

# The lock precedes the inspection, in which another run's host would look like an interrupted one.
- name: Exclude other runs
  ansible.builtin.include_tasks: lock.yml
  when: blixard_answering | length > 0 and not ansible_check_mode

- name: Look for commands that are still running
  ansible.builtin.import_tasks: unfinished.yml

- name: Inspect the hosts
  ansible.builtin.include_tasks: look.yml

- name: Run the preflight checks before any host is changed
  ansible.builtin.include_tasks: preflight.yml

# Every host iterates over all batches, so that all hosts follow the same order.
- name: Upgrade and reboot the hosts in sequence
  ansible.builtin.include_tasks: turn.yml
  loop: "{{ [] if ansible_check_mode else blixard_turns }}"
  loop_control:
    loop_var: blixard_turn
    label: "{{ blixard_turn | join(', ') }}"

- name: Check the hosts that the run has changed
  ansible.builtin.include_tasks: conclude.yml
  when: blixard_done and not blixard_reboots or inventory_hostname in blixard_known_faults

- name: Admit other runs, unless a host has yet to reboot
  ansible.builtin.include_tasks: unlock.yml
  when: ansible_play_hosts | map('extract', hostvars, 'blixard_reboots') | select | length == 0

- name: Show the plan
  ansible.builtin.include_tasks: forecast.yml
  when: ansible_check_mode

- name: Show the result
  ansible.builtin.include_tasks: report.yml
  when: not ansible_check_mode
