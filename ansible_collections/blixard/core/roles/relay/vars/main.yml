---
blixard_relay_directory: /etc/blixard-relay
blixard_relay_group: blixard-relay
blixard_relay_node_directory: /etc/blixard/relay
blixard_relay_home: >-
  {{ '/usr/lib/blixard' if blixard_deb else '/opt/blixard/' ~ (blixard_wheel | basename).split('-')[1] }}

blixard_relay_uses_tokens: >-
  {{ blixard_relay_tokens | blixard.core.as_list | length > 0
     or blixard_relay_peer_ids | blixard.core.as_list | length == 0 }}

blixard_relay_unreachable: "{{ blixard_relay_cas is unreachable or blixard_relay_token_files is unreachable }}"

blixard_relay_own_settings:
  port: "{{ blixard_relay_port }}"
  discovery_port: "{{ blixard_relay_discovery_port }}"
  cert_file: "{{ blixard_relay_cert_file or 'cert.pem' }}"
  key_file: "{{ blixard_relay_key_file or 'key.pem' }}"
  tokens_file: "{{ 'tokens' if blixard_relay_uses_tokens else '' }}"
  peers_file: peers
  metrics_tokens_file: metrics-tokens
blixard_relay_all_settings: "{{ blixard_relay_own_settings | combine(blixard_relay_settings) }}"

# The address at which the relay can be reached from its own host.
blixard_relay_local_address: >-
  {{ {'0.0.0.0': '127.0.0.1', '::': '::1'}.get(blixard_relay_settings.address | default('0.0.0.0'))
     or blixard_relay_settings.address }}

# Packaging files from the wheel, and their destinations.
blixard_relay_host_files:
  systemd/blixard-relay.service: /etc/systemd/system/blixard-relay.service
  sysusers.d/blixard-relay.conf: /usr/lib/sysusers.d/blixard-relay.conf
blixard_relay_program_files: >-
  {{ ['/usr/lib/systemd/system/blixard-relay.service'] if blixard_deb
     else [blixard_relay_home ~ '/installed.whl', blixard_relay_drop_in, '/etc/systemd/system/blixard-relay.service'] }}
blixard_relay_drop_in: /etc/systemd/system/blixard-relay.service.d/version.conf
