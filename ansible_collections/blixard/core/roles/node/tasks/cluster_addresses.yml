---
# A node that advertises another host's address would be cut off from its cluster.
- name: Find the interface of each cluster address
  ansible.builtin.command:
    argv: [ip, -oneline, address, show, to, "{{ item }}"]
  loop: "{{ blixard_cluster_ips }}"
  register: blixard_cluster_interfaces
  changed_when: false
  failed_when: false
  check_mode: false

# In check mode, the role host_network may not have added the address yet.
- name: Refuse a cluster address that the host does not have
  ansible.builtin.fail:
    msg: >-
      {{ item }} in blixard_cluster_addresses is not an IP address of {{ inventory_hostname }}. Give each host
      its own addresses, without a port, for example in host_vars.
  loop: "{{ blixard_cluster_interfaces.results | rejectattr('stdout') | map(attribute='item') }}"
  when: not ansible_check_mode
