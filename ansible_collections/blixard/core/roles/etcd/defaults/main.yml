---
# Documentation of these variables: ansible-doc -t role blixard.core.etcd
blixard_etcd_members: 3
blixard_etcd_hosts: []
blixard_etcd_address: ""
blixard_etcd_history: 1h
blixard_etcd_backup_calendar: daily
blixard_etcd_backups_kept: 14
blixard_group: blixard
blixard_api_port: 8001
blixard_member_role: ""
