---
# Put the etcd of a cluster with "blixard_consensus: etcd" back to a backup that one of its members has:
#   ansible-playbook -i INVENTORY blixard.core.restore_etcd -e blixard_etcd_restore_host=node1 \
#       -e blixard_etcd_restore_file=/var/backups/blixard-etcd/etcd-20270101T000000Z.db
# Guests run on. The hosts are those of the inventory's group blixard. Variables:
#   ansible-doc -t role -e restore blixard.core.etcd
- name: Restore etcd
  hosts: blixard
  become: true
  gather_subset: [min]
  strategy: linear
  tasks:
    - name: Restore it
      ansible.builtin.import_role:
        name: blixard.core.etcd
        tasks_from: restore
