---
- name: Ask the daemon for the node's name
  ansible.builtin.command:
    argv: [blixard, cert, show, --quiet]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_named
  changed_when: false
  check_mode: false
  failed_when: false
  when: inventory_hostname in blixard_outdated

- name: Check whether the node is in contact with a leader
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_contact
  changed_when: false
  failed_when: false
  check_mode: false
  when: inventory_hostname in blixard_outdated

# The quorum does not depend on these nodes, and their new settings may reconnect them. This is a
# separate task, because Ansible orders included files by host and not by loop item.
- name: Restart the daemons that are cut off, one host at a time
  ansible.builtin.include_tasks: restart_locked.yml
  loop: "{{ blixard_outdated }}"
  loop_control:
    loop_var: blixard_turn
  when: blixard_turn == inventory_hostname and blixard_is_cut_off | bool

- name: Restart the daemons one host at a time
  ansible.builtin.include_tasks: restart_locked.yml
  loop: "{{ blixard_outdated }}"
  loop_control:
    loop_var: blixard_turn
  when: blixard_turn == inventory_hostname and not blixard_is_cut_off | bool
