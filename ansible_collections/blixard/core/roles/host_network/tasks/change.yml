---
- name: Install the rollback program
  ansible.builtin.copy:
    src: "{{ item.key }}"
    dest: /usr/local/lib/{{ item.value }}
    owner: root
    group: root
    mode: "0644"
  loop:
    - {key: blixard_host_network_state.py, value: blixard_host_network_state.py}
    - {key: transaction.py, value: blixard-host-network.py}
  loop_control:
    label: "{{ item.value }}"
  diff: false

# The change can break or stall this connection. The confirmation reports the outcome in every case.
- name: Apply the new network
  ansible.builtin.command:
    argv: [/usr/bin/python3, /usr/local/lib/blixard-host-network.py, start]
    stdin: >-
      {{ dict(blixard_host_network_plan.change, id=blixard_host_network_change_id, units=blixard_rollback_units,
              timeout=blixard_host_network_timeout | int, peers=blixard_peer_names.replace(',', ' ').split(),
              compare=(blixard_host_network_compare | blixard.core.as_list | join(' ')).replace(',', ' ').split())
         | to_json }}
  vars:
    blixard_rollback_units:
      recover: "{{ lookup('ansible.builtin.file', 'blixard-host-network-recover.service') }}"
      arm: "{{ lookup('ansible.builtin.file', 'blixard-host-network-arm.service') }}"
    blixard_peer_names: >-
      {{ blixard_host_network_peers | blixard.core.as_list | join(' ') }}
      {% for host in groups.blixard | default([]) if host != inventory_hostname %}
      {{ hostvars[host].ansible_host | default(host) }}
      {% endfor %}
  register: blixard_host_network_start
  changed_when: true
  timeout: "{{ blixard_host_network_timeout | int + 180 }}"
  ignore_errors: true
  ignore_unreachable: true

# A firewall can pass an established connection and still block new ones.
- name: Close the connection
  ansible.builtin.meta: reset_connection

- name: Open a new connection
  ansible.builtin.wait_for_connection:
    timeout: "{{ blixard_host_network_timeout | int + 180 }}"

- name: Confirm the new network
  ansible.builtin.command:
    argv: [/usr/bin/python3, /usr/local/lib/blixard-host-network.py, confirm, "{{ blixard_host_network_change_id }}"]
  register: blixard_host_network_confirmation
  changed_when: blixard_host_network_confirmation.rc == 0
  failed_when: false

- name: Stop after a change that was not confirmed
  ansible.builtin.fail:
    msg: >-
      {{ blixard_host_network_confirmation.stderr | default(blixard_host_network_confirmation.msg) }}
      {{ blixard_host_network_start.stderr | default('') }}
  when: blixard_host_network_confirmation.rc != 0
