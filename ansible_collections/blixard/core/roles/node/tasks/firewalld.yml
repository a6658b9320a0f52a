---
- name: Find the zone of each cluster address
  ansible.builtin.command:
    argv: [firewall-cmd, "--get-zone-of-interface={{ item.split()[1] }}"]
  loop: "{{ blixard_cluster_interfaces.results | default([]) | map(attribute='stdout') | select }}"
  loop_control:
    label: "{{ item.split()[1] }}"
  register: blixard_cluster_zones
  changed_when: false
  failed_when: false # an interface without a zone is in the default zone
  check_mode: false

- name: Open the ports in the runtime and permanent configuration
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd'] + item | select | list + blixard_opens }}"
  loop: "{{ ([''] + blixard_zone_options) | product(['', '--permanent']) }}"
  loop_control:
    label: "{{ item | select | join(' ') or 'now' }}"
  register: blixard_opened
  changed_when: blixard_opened.stderr.count('ALREADY_ENABLED') < blixard_opens | length
  vars:
    blixard_zone_options: >-
      {{ blixard_cluster_zones.results | default([]) | selectattr('rc', 'eq', 0) | map(attribute='stdout') | unique
         | map('regex_replace', '^(.+)$', '--zone=\1') | list }}
    blixard_opens: >-
      {{ blixard_all_ports | map('regex_replace', '^(.*)$', '--add-port=\1/tcp') +
         blixard_all_udp_ports | map('regex_replace', '^(.*)$', '--add-port=\1/udp') }}

# libvirt assigns no zone to a network with a gateway. The filters on these bridges keep guests away from the host.
- name: Allow DHCP, DNS and forwarding for the gateways of VXLAN networks
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd'] + item + ['--zone=trusted', '--add-interface=bxn+'] }}"
  loop: [[], [--permanent]]
  loop_control:
    label: "{{ item | first | default('now') }}"
  register: blixard_opened
  changed_when: "'ALREADY_' not in blixard_opened.stderr"
  when: blixard_nat_bridge | length > 0
