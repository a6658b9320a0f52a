---
# A sample cluster of one public host and two hosts behind NAT. docs/guides/nat.md explains it.
# The bootstrap playbook runs a relay on each host of this group, and configures the nodes to use it.
blixard_relay:
  hosts:
    node1:
      # The address at which the nodes reach the relay. The default is ansible_host.
      blixard_relay_names: [203.0.113.7]

blixard:
  hosts:
    node1:
      ansible_host: 203.0.113.7
    # Only Ansible needs a way in: a forwarded SSH port, or a jump host.
    node2:
      ansible_host: 198.51.100.20
      ansible_port: 2222
    node3:
      ansible_host: 192.168.0.2
      ansible_ssh_common_args: -J admin@192.0.2.30
