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

# ufw.service is active even while ufw is disabled. ufw can also filter in addition to nftables.service.
- name: Check whether ufw is enabled
  ansible.builtin.command:
    argv: [env, LC_ALL=C, LANGUAGE=C, ufw, status]
  register: blixard_ufw
  changed_when: false
  failed_when: false # ufw may not be installed
  check_mode: false
  when: blixard_firewall == 'auto'

- name: Open the ports in ufw
  ansible.builtin.include_tasks: ufw.yml
  when: "blixard_firewall == 'ufw' or 'Status: active' in blixard_ufw.stdout | default('')"

- name: Allow forwarding in iptables, which Docker uses
  ansible.builtin.include_tasks: iptables.yml
  when:
    - blixard_firewall in ['auto', 'nftables'] and blixard_nat_bridge | length > 0 and not blixard_witness | bool
    - "'Status: active' not in blixard_ufw.stdout | default('')" # ufw's rules are in the same chain
