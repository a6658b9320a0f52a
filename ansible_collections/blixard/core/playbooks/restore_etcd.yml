---
# Restore the etcd of a cluster with "blixard_consensus: etcd" from a backup on one of its members:
#   ansible-playbook -i INVENTORY blixard.core.restore_etcd -e blixard_etcd_restore_host=node1 \
#       -e blixard_etcd_restore_file=/var/backups/blixard-etcd/etcd-20270101T000000Z.db
# Guests keep running. The playbook runs on the inventory group blixard. To list the variables:
#   ansible-doc -t role -e restore blixard.core.etcd
- name: Restore etcd
  hosts: blixard
  become: true
  gather_subset: [min]
  strategy: linear
  tasks:
    - name: Restore the backup
      ansible.builtin.import_role:
        name: blixard.core.etcd
        tasks_from: restore
