---
argument_specs:
  main:
    short_description: Install blixardd on a host, with what it needs
    version_added: 0.4.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Installs libvirt and QEMU from the distribution, and the daemon from a wheel into a virtual
        environment of its own, C(/opt/blixard/VERSION). C(/opt/blixard/current) is the one in use.
      - A host that is up to date stays as it is. Another wheel or other settings start the daemon
        anew, one host after another; guests run on.
    options:
      blixard_wheel:
        description:
          - Path of Blixard's wheel on the controller, as C(pip wheel --no-deps .) makes it.
          - A relative path is looked for beside the playbook, then in the current directory.
        type: path
        required: true
      blixard_wheelhouse:
        description:
          - Path on the controller of a tar archive with the wheels that Blixard depends on, for hosts
            that reach no package index.
          - Without it pip takes them from the host's index.
        type: str
        default: ""
      blixard_index_url:
        description: The package index to take them from, where the host's own settings name none.
        type: str
        default: ""
      blixard_settings:
        description:
          - What C(/etc/blixard/blixard.toml) is to say, one dictionary for each of its tables.
          - The daemon checks it before it takes the place of the old file.
        type: dict
        default: {}
      blixard_consensus:
        description:
          - Who keeps the cluster's log, the same for all hosts and for the cluster's whole life.
          - V(raft) is the daemon's own engine. V(etcd) sets up Debian's etcd by the role C(blixard.core.etcd), and
            opens the ports 2379 and 2380 too.
          - For an etcd that is there already, leave this alone and name it in O(blixard_settings).
        type: str
        choices: [raft, etcd]
        default: raft
        version_added: 0.9.0
      blixard_firewall:
        description:
          - In which firewall to open the ports.
          - With V(auto) it is the one that runs, of firewalld and nftables; where none does, none is made.
        type: str
        choices: [auto, firewalld, nftables, none]
        default: auto
      blixard_nftables_chain:
        description: With nftables, the chain of C(/etc/nftables.conf) that judges what comes in.
        type: str
        default: inet filter input
      blixard_ports:
        description: The TCP ports that clients and other members connect to.
        type: list
        elements: int
        default: [7001, 7002, 7003, 7004, 8001]
      blixard_udp_ports:
        description: The UDP ports of QUIC, which is served where C(transport.mode) has it.
        type: list
        elements: int
        default: [7002]
      blixard_packages:
        description: The distribution's packages that a node needs.
        type: list
        elements: str
        default:
          - ca-certificates
          - dnsmasq-base
          - libvirt-clients
          - libvirt-daemon-driver-qemu
          - libvirt-daemon-system
          - logrotate
          - ovmf
          - swtpm
          - swtpm-tools
          - python3-libvirt
          - python3-venv
          - qemu-system-x86
          - qemu-utils
          - xz-utils
