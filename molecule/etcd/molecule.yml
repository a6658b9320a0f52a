---
# Tests blixard_consensus: etcd on Debian 12 and 13: adding and removing a host, a rolling reboot, and a
# restore.
#   PATH=$PWD/.venv/bin:$PATH molecule test -s etcd
prerun: false
ansible:
  env:
    BLIXARD_LAB: molecule-etcd
    LAB_OPTIONS: --bare --with-libvirt --release trixie,bookworm
    BLIXARD_ENDPOINT: ssh://node1,ssh://node2,ssh://node3
    PATH: ${MOLECULE_PROJECT_DIRECTORY}/molecule/shared/bin:${PATH}
    ANSIBLE_INVENTORY_PLUGIN_SCRIPT_STDERR: "false" # the lab does not exist before create or after destroy
    ANSIBLE_PIPELINING: "true"
  cfg:
    defaults:
      collections_path: ${MOLECULE_PROJECT_DIRECTORY}
      stdout_callback: blixard.core.brief
    inventory:
      unparsed_warning: false
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/inventories/lab
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/molecule/shared/inventory
        - --inventory=${MOLECULE_SCENARIO_DIRECTORY}/inventory
  playbooks:
    create: ../shared/create.yml
    converge: ../../playbooks/bootstrap.yml
    side_effect: replace.yml
    destroy: ../shared/destroy.yml
scenario:
  test_sequence:
    - destroy
    - create
    - prepare
    - check
    - converge
    - idempotence
    - verify
    - side_effect
    - side_effect reboot.yml
    - side_effect restore.yml
    - check
    - destroy
