---
# The filters on the bridges bxn* decide what a guest may reach, and pass nothing on a network without a gateway.
- name: List the active forwarding rules
  ansible.builtin.command:
    argv: "{{ ['nft', 'list', 'chain'] + blixard_nftables_forward_chain.split() }}"
  register: blixard_forward_chain
  changed_when: false
  failed_when: false # a host without this chain needs no rule
  check_mode: false

- name: Allow forwarding for bridged guests and for the gateways of VXLAN networks
  when: blixard_forward_chain.rc == 0
  vars:
    blixard_forward_rules:
      - iifname "bxn*" accept
      - oifname "bxn*" ct state established,related accept
    # These rules come last, so that the host's own rules can still drop packets.
    blixard_bridge_rules: >-
      {{ blixard_accepted_bridges | map('regex_replace', '^(.+)$', 'iifname "\1" oifname "\1" accept') | list }}
  block:
    # The two add commands keep the file valid if another file defines the chain.
    - name: Save the forwarding rules
      ansible.builtin.blockinfile:
        path: /etc/nftables.conf
        marker: "# {mark} gateways of Blixard"
        block: |
          add table {{ blixard_nftables_forward_chain.split()[:2] | join(' ') }}
          add chain {{ blixard_nftables_forward_chain }}
          {% for rule in blixard_forward_rules %}
          insert rule {{ blixard_nftables_forward_chain }} {{ rule }}
          {% endfor %}
          {% for rule in blixard_bridge_rules %}
          add rule {{ blixard_nftables_forward_chain }} {{ rule }}
          {% endfor %}
        validate: nft --check --file %s

    - name: Activate the forwarding rules
      ansible.builtin.command:
        argv: [nft, "{{ blixard_nftables_verb }} rule {{ blixard_nftables_forward_chain }} {{ item }}"]
      loop: "{{ blixard_forward_rules + blixard_bridge_rules }}"
      vars:
        blixard_nftables_verb: "{{ 'add' if item in blixard_bridge_rules else 'insert' }}"
      changed_when: true
      when: item not in blixard_forward_chain.stdout
