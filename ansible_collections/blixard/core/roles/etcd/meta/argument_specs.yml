---
argument_specs:
  main:
    short_description: Set up Debian's etcd for the log of a Blixard cluster
    version_added: 0.9.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - The role C(blixard.core.node) runs this one where C(blixard_consensus) is V(etcd).
      - Some of the hosts run a member of etcd, with TLS between members and to clients, compaction, and backups by a
        timer. Each host gets a client certificate.
      - A member stays one until C(blixard.core.remove_node) removes its host. The next run fills its place.
    options:
      blixard_etcd_members:
        description:
          - So many hosts run a member, where there are so many. Three bear the loss of one, five that of two.
          - A lower number removes none.
        type: int
        choices: [1, 3, 5, 7]
        default: 3
      blixard_etcd_hosts:
        description: The hosts that may become members, by their names in the inventory. Empty for any.
        type: list
        elements: str
        default: []
      blixard_etcd_address:
        description:
          - Address or name at which the others reach this host's member.
          - Without it, the first address of the interface with the default route.
        type: str
        default: ""
      blixard_etcd_history:
        description: How long etcd keeps old revisions before it compacts them, such as V(30m) or V(2h).
        type: str
        default: 1h
      blixard_etcd_backup_calendar:
        description: When each member saves a snapshot in C(/var/backups/blixard-etcd), as systemd's C(OnCalendar).
        type: str
        default: daily
      blixard_etcd_backups_kept:
        description: So many of the newest snapshots stay.
        type: int
        default: 14
      blixard_group:
        description:
          - The inventory's group of all hosts of the cluster. A run that is limited to some hosts looks
            there for the members.
        type: str
        default: blixard
      blixard_member_role:
        description: As for the role C(blixard.core.cluster). On etcd a host joins at its daemon's first start.
        type: str
        choices: ["", voter, learner, agent]
        default: ""
      blixard_api_port:
        description: The port of the members' HTTPS API, at which a host joins.
        type: int
        default: 8001
  restore:
    short_description: Put etcd back to a backup
    version_added: 0.9.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Checks the file, stops all daemons and members, begins a new etcd of the file, and starts them again. Guests
        run on. The members' old data is kept beside the new.
      - What the cluster has recorded since the backup is lost. The play needs all hosts of the cluster.
    options:
      blixard_etcd_restore_host:
        description: The member that has the file, by its name in the inventory.
        type: str
        required: true
      blixard_etcd_restore_file:
        description: Path of the backup on that host.
        type: str
        required: true
