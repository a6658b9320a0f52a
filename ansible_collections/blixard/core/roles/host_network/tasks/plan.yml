---
- name: Read the host's network configuration
  ansible.builtin.command:
    argv: [/usr/bin/python3, "-"]
    stdin: "{{ lookup('ansible.builtin.file', 'survey.py') }}"
  register: blixard_host_network_survey
  changed_when: false
  check_mode: false

- name: Plan the host's network
  ansible.builtin.set_fact:
    blixard_host_network_plan: >-
      {{ blixard_host_network_survey.stdout | from_json
         | blixard.core.host_network_plan(blixard_host_network | blixard.core.as_list('dict')) }}
    blixard_host_network_change_id: "{{ now(utc=true).isoformat() | to_uuid }}"

- name: Refuse a network that cannot be changed safely
  ansible.builtin.fail:
    msg: >-
      The network of {{ inventory_hostname }} was not changed:
      {{ blixard_host_network_plan.refusal or 'set blixard_host_network_timeout to at least 10' }}.
  when: blixard_host_network_plan.refusal is truthy or blixard_host_network_timeout | int < 10

# Only new addresses count, because hosts on different networks can already have the same private address.
- name: Refuse an address of another host
  ansible.builtin.fail:
    msg: >-
      The network of {{ inventory_hostname }} was not changed: several hosts would have
      {{ blixard_duplicate_addresses | join(', ') }}. Give each host its own addresses, for example in host_vars.
      If the hosts are on different networks, change each host separately with --limit.
  vars:
    blixard_duplicate_addresses: >-
      {{ ansible_play_hosts_all | reject('eq', inventory_hostname) | map('extract', hostvars)
         | map(attribute='blixard_host_network_plan.addresses', default=[]) | flatten
         | intersect(blixard_host_network_plan.new_addresses) }}
  when: blixard_duplicate_addresses is truthy
