---
# Documentation of these variables: ansible-doc -t role blixard.core.relay
blixard_deb: ""
blixard_relay_names: ["{{ ansible_host | default(inventory_hostname) }}"]
blixard_relay_port: 443
blixard_relay_discovery_port: 7842
blixard_relay_tokens: []
blixard_relay_peer_ids: []
blixard_relay_cert_file: ""
blixard_relay_key_file: ""
blixard_relay_settings: {}
blixard_relay_hosts: "{{ groups.blixard_relay | default([]) }}"
