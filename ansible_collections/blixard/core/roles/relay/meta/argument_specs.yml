---
argument_specs:
  main:
    short_description: Run a relay that connects nodes behind NAT
    version_added: 0.12.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Installs Blixard from its Debian package or a wheel, creates the relay's certificate and token, opens its ports,
        and starts C(blixard-relay.service). The host needs neither libvirt nor a node, but may
        also be a node.
      - A change of the tokens, the peer IDs or the certificate needs no restart. Any other change
        restarts the relay.
      - The variables C(blixard_wheelhouse), C(blixard_index_url), C(blixard_firewall) and
        C(blixard_nftables_chain) apply as in the role C(blixard.core.node).
    options:
      blixard_deb:
        description:
          - Path of Blixard's Debian package on the controller, as built by C(scripts/build-release).
          - Either this variable or O(blixard_wheel) is required. If both are set, the package is used.
        type: str
        default: ""
        version_added: 0.15.0
      blixard_wheel:
        description: Path of Blixard's wheel on the controller, as built by C(pip wheel --no-deps .).
        type: path
      blixard_relay_names:
        description:
          - The DNS names and IP addresses at which nodes reach the relay. The generated certificate
            is valid for these names.
          - The default is the address to which Ansible connects.
        type: list
        elements: str
        default: ["{{ ansible_host | default(inventory_hostname) }}"]
      blixard_relay_port:
        description: The TCP port for HTTPS.
        type: int
        default: 443
      blixard_relay_discovery_port:
        description: The UDP port for address discovery. V(0) turns address discovery off.
        type: int
        default: 7842
      blixard_relay_tokens:
        description:
          - The tokens that admit a client. Each has at least 16 characters. Keep them in Ansible Vault.
          - If neither tokens nor peer IDs are given, the relay generates a token and keeps it.
        type: list
        elements: str
        default: []
      blixard_relay_peer_ids:
        description: The peer IDs that are admitted without a token.
        type: list
        elements: str
        default: []
      blixard_relay_cert_file:
        description:
          - Path on the host of a certificate chain to use instead of the generated certificate.
          - The group C(blixard-relay) must be able to read this file and the key.
        type: str
        default: ""
      blixard_relay_key_file:
        description: Path on the host of the key for O(blixard_relay_cert_file).
        type: str
        default: ""
      blixard_relay_settings:
        description: Further content of C(relay.toml), such as C(address) and the table C(limits).
        type: dict
        default: {}
  node:
    short_description: Copy the relays' CA certificates and a token to a node
    version_added: 0.12.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Writes C(/etc/blixard/relay/ca.pem) and C(/etc/blixard/relay/token), which the node's
        settings C(relay_ca_file) and C(relay_token_file) can name. The role C(blixard.core.node) runs
        this entry point.
      - If a relay host is unreachable, a node keeps the files that it already has.
      - A node has one token for all relays. With several relays, give them the same
        C(blixard_relay_tokens).
    options:
      blixard_relay_hosts:
        description: The inventory names of the relay hosts. The default is the group C(blixard_relay).
        type: list
        elements: str
        default: "{{ groups.blixard_relay | default([]) }}"
