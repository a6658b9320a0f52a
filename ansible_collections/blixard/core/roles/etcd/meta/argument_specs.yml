---
argument_specs:
  main:
    short_description: Set up Debian's etcd as the consensus engine of a Blixard cluster
    version_added: 0.9.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - The role C(blixard.core.node) runs this role if C(blixard_consensus) is V(etcd).
      - Some of the hosts run an etcd member, with TLS for peers and clients, compaction, and
        scheduled backups. Every host gets a client certificate.
      - A host stays a member until C(blixard.core.remove_node) removes the host. The next run adds
        a replacement member.
    options:
      blixard_etcd_members:
        description:
          - Number of etcd members, limited by the number of hosts. Three members tolerate one
            failure, and five tolerate two.
          - Lowering the number does not remove members.
        type: int
        choices: [1, 3, 5, 7]
        default: 3
      blixard_etcd_hosts:
        description: Inventory names of the hosts that may become members. An empty list allows all hosts.
        type: list
        elements: str
        default: []
      blixard_etcd_address:
        description:
          - Address or host name that other hosts use to reach this host's member.
          - The default is the first address of the interface that has the default route.
        type: str
        default: ""
      blixard_etcd_history:
        description: How long etcd keeps old revisions before it compacts them, such as V(30m) or V(2h).
        type: str
        default: 1h
      blixard_etcd_backup_calendar:
        description: >-
          When each member saves a snapshot to C(/var/backups/blixard-etcd), in the format of
          systemd's C(OnCalendar).
        type: str
        default: daily
      blixard_etcd_backups_kept:
        description: Number of snapshots to keep. Older snapshots are deleted.
        type: int
        default: 14
      blixard_group:
        description:
          - The inventory group that contains all hosts of the cluster. A run that is limited to
            some hosts searches this group for the members.
        type: str
        default: blixard
      blixard_member_role:
        description: >-
          See the role C(blixard.core.cluster). With etcd, a host joins the cluster when its daemon
          first starts.
        type: str
        choices: ["", voter, learner, agent]
        default: ""
      blixard_api_port:
        description: Port of the nodes' HTTPS API, which a host uses to join.
        type: int
        default: 8001
  restore:
    short_description: Restore etcd from a backup
    version_added: 0.9.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Verifies the backup, stops all daemons and etcd members, creates a new etcd cluster from the
        backup, and starts everything again. Guests keep running. The members' old data is kept next
        to the new data.
      - All changes to the cluster state since the backup are lost. The play must include all hosts
        of the cluster.
    options:
      blixard_etcd_restore_host:
        description: Inventory name of the member that has the backup file.
        type: str
        required: true
      blixard_etcd_restore_file:
        description: Path of the backup on that host.
        type: str
        required: true
