---
all:
  vars:
    blixard_consensus: etcd
    blixard_etcd_backups_kept: 2
    # The scenario queries etcd with etcdctl directly, not through the roles' command.
    etcdctl:
      - etcdctl
      - --endpoints=https://127.0.0.1:2379
      - --cacert=/etc/blixard/etcd/ca.pem
    as_client: [--cert=/etc/blixard/etcd/client.pem, --key=/etc/blixard/etcd/client.key]
