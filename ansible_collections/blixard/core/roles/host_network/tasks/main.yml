---
- name: Compare the host's network with the inventory
  ansible.builtin.include_tasks: plan.yml
  when: blixard_host_network | blixard.core.as_list('dict') is truthy

- name: Show the change of the network
  ansible.builtin.debug:
    msg: >-
      {{ blixard_host_network_plan.diff if ansible_diff_mode and blixard_host_network_plan.diff
         else 'To configure: ' ~ (blixard_host_network_plan.change.devices | join(', ') or 'DNS and services') }}
  changed_when: ansible_check_mode
  when: blixard_host_network | blixard.core.as_list('dict') is truthy and blixard_host_network_plan.change is truthy

- name: Show the addresses and routes that the change removes
  ansible.builtin.debug:
    msg: "To remove: {{ blixard_host_network_plan.change.removals | join(', ') }}"
  when: blixard_host_network | blixard.core.as_list('dict') is truthy
    and blixard_host_network_plan.change.removals | default([]) is truthy

# The condition of a block would also apply to reset_connection, which warns about any condition.
- name: Apply and confirm the change
  ansible.builtin.include_tasks: change_locked.yml
  when: blixard_host_network | blixard.core.as_list('dict') is truthy
    and blixard_host_network_plan.change is truthy and not ansible_check_mode
