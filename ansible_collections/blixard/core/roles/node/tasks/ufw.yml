---
- name: Add the rules to ufw
  ansible.builtin.command:
    argv: "{{ ['env', 'LC_ALL=C', 'LANGUAGE=C', 'ufw'] + item.split() }}"
  loop: >-
    {{ blixard_ufw_port_rules + (blixard_ufw_guest_rules + blixard_ufw_bridge_rules if blixard_nat_bridge else []) }}
  register: blixard_opened
  changed_when: blixard_opened.stdout_lines | reject('match', 'Skipping') | list | length > 0
  vars:
    blixard_ufw_port_rules: >-
      {{ blixard_all_ports | map('replace', '-', ':') | map('regex_replace', '^(.+)$', 'allow \1/tcp') | list
         + blixard_all_udp_ports | map('regex_replace', '^(.+)$', 'allow \1/udp') | list }}
    # DHCP and DNS for guests on nat and on VXLAN networks. ufw also drops forwarded packets by default.
    blixard_ufw_guest_rules:
      - allow in on {{ blixard_nat_bridge }} to any port 53,67 proto udp
      - allow in on {{ blixard_nat_bridge }} to any port 53 proto tcp
      - allow in on bxn+ to any port 53,67 proto udp
      - allow in on bxn+ to any port 53 proto tcp
      - route allow in on bxn+
      - route allow in on {{ blixard_nat_bridge }}
    blixard_ufw_bridge_rules: >-
      {{ blixard_accepted_bridges | map('regex_replace', '^(.+)$', 'route allow in on \1 out on \1') | list }}
