---
argument_specs:
  main:
    short_description: Configure a host's bridges, bonds and VLANs
    version_added: 0.17.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Hands the listed devices and their NICs over to systemd-networkd. The host rolls the change back unless
        Ansible confirms it over a new connection, also after a power loss.
      - The play must have C(serial=1), as the playbook C(blixard.core.host_network) does.
    options: &options
      blixard_host_network:
        description:
          - The host's bridges, bonds and VLAN devices. With an empty list, the role leaves the host alone.
          - An omitted option keeps the current setting of the device or of its ports.
        type: list
        elements: dict
        default: []
        options:
          name:
            description: The name of the device. A NIC can also be V(primary).
            type: str
            required: true
          type:
            description: The type of the device. A NIC needs an entry only for options of its own.
            type: str
            required: true
            choices: [bridge, bond, vlan, nic]
          ports:
            description: The ports of a bridge or bond. V(primary) is the NIC through which Ansible reaches the host.
            type: list
            elements: str
          vlans:
            description: Makes a bridge VLAN-aware, with these tagged VLANs on its ports, such as V(10,20-29).
            type: list
            elements: raw
          stp:
            description: Whether a bridge runs the spanning tree protocol. Off for a new bridge.
            type: bool
          mode:
            description: The mode of a bond. Required for a bond.
            type: str
            choices: [active-backup, 802.3ad, balance-xor, balance-rr, balance-tlb, balance-alb, broadcast]
          hash_policy:
            description: How a bond distributes traffic over its ports.
            type: str
            choices: [layer2, layer2+3, layer3+4]
          lacp_rate:
            description: How often the switch sends LACP packets to a bond with the mode V(802.3ad).
            type: str
            choices: [slow, fast]
          primary:
            description: The port that a bond with the mode V(active-backup) prefers. An empty string means none.
            type: str
            version_added: 0.18.0
          parent:
            description: The device that carries a VLAN, or V(primary).
            type: str
          id:
            description: The ID of a VLAN.
            type: int
          mtu:
            description: The MTU of the device and its ports.
            type: int
          addresses:
            description: All static IPv4 and IPv6 addresses, with prefix lengths. An empty list means no address.
            type: list
            elements: str
          dhcp:
            description: Whether the device gets an IPv4 address from DHCP.
            type: bool
          accept_ra:
            description: Whether the device accepts IPv6 router advertisements.
            type: bool
          ipv6:
            description: Whether the device has IPv6. V(false) also removes its link-local address.
            type: bool
            version_added: 0.18.0
          gateway:
            description: The default gateway, or one for IPv4 and one for IPv6. A family that is omitted is kept.
            type: list
            elements: str
          routes:
            description: Replaces the other static routes of the main table. An empty list also clears other tables.
            type: list
            elements: dict
            options:
              to:
                description: The destination network.
                type: str
                required: true
              via:
                description: The address of the router. Omit it for a destination that is directly on the link.
                type: str
          dns:
            description: The addresses of the DNS servers.
            type: list
            elements: str
          networkd:
            description:
              - Further settings for the device's files, by section and key. A list repeats a section or a key.
              - Unlike other options, a setting is removed from the file when it is omitted.
            type: dict
            version_added: 0.18.0
            options:
              network:
                description: Sections of C(systemd.network).
                type: dict
              netdev:
                description: Sections of C(systemd.netdev).
                type: dict
              link:
                description: Sections of C(systemd.link). They apply at the next boot, which no rollback protects.
                type: dict
      blixard_host_network_compare:
        description: What must be the same before and after a change, unless the inventory asks for the difference.
        type: list
        elements: str
        choices: [addresses, routes, dns]
        default: [addresses, routes, dns]
        version_added: 0.18.0
      blixard_host_network_timeout:
        description: Seconds after which a host rolls back a change that is not confirmed. At least 10.
        type: int
        default: 120
      blixard_host_network_peers:
        description:
          - Names or addresses that the host must still reach after a change, such as storage servers.
          - The default gateway and the hosts of the group C(blixard) are always checked.
        type: list
        elements: str
        default: []
  plan:
    short_description: Check that a host's network can be configured, without changing it
    version_added: 0.17.0
    author: Blixard contributors (!UNKNOWN)
    description: Fails if the role would refuse the host. Can run on all hosts at once.
    options: *options
