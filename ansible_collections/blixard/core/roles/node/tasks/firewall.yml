---
- name: Find the firewall in use
  ansible.builtin.command:
    argv: [systemctl, show, --property=ActiveState, --value, firewalld.service, nftables.service]
  register: blixard_firewalls
  changed_when: false
  check_mode: false
  when: blixard_firewall == 'auto'

- name: Open the ports in firewalld
  ansible.builtin.include_tasks: firewalld.yml
  when: blixard_firewall_used == 'firewalld'

- name: Open the ports in nftables
  ansible.builtin.include_tasks: nftables.yml
  when: blixard_firewall_used == 'nftables'
