---
# The leader's host loses power, the cluster stays available, and the host rejoins.
#   PATH=$PWD/.venv/bin:$PATH molecule test -s node_failure
prerun: false
ansible:
  env:
    BLIXARD_LAB: molecule-node-failure
    LAB_OPTIONS: --release trixie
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
    prepare: ../shared/prepare.yml
    converge: ../shared/guests.yml
    side_effect: ../shared/note.yml
    destroy: ../shared/destroy.yml
scenario:
  test_sequence:
    - destroy
    - create
    - prepare
    - converge
    - idempotence
    - side_effect
    - side_effect power_off.yml
    - verify without_it.yml
    - side_effect power_on.yml
    - idempotence
    - verify
    - destroy
