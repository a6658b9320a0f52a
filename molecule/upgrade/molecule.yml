---
# playbooks/rolling_upgrade.yml upgrades from the last release to this checkout while the guests keep running.
#   PATH=$PWD/.venv/bin:$PATH molecule test -s upgrade
prerun: false
ansible:
  env:
    BLIXARD_LAB: molecule-upgrade
    LAB_OPTIONS: --bare --with-libvirt --release trixie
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
  playbooks:
    create: ../shared/create.yml
    side_effect: move.yml
    destroy: ../shared/destroy.yml
scenario:
  test_sequence:
    - destroy
    - create
    - prepare
    - converge
    - idempotence
    - verify
    - side_effect
    - destroy
