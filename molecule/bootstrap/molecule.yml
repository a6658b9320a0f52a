---
# playbooks/bootstrap.yml forms a cluster from bare Debian 12 and 13 hosts, then adds a fourth host.
#   PATH=$PWD/.venv/bin:$PATH molecule test -s bootstrap
prerun: false
ansible:
  env:
    BLIXARD_LAB: molecule-bootstrap
    LAB_OPTIONS: --bare --release trixie,bookworm
    BLIXARD_ENDPOINT: ssh://node1,ssh://node2,ssh://node3
    PATH: ${MOLECULE_PROJECT_DIRECTORY}/molecule/shared/bin:${PATH}
    ANSIBLE_INVENTORY_PLUGIN_SCRIPT_STDERR: "false" # the lab does not exist before create or after destroy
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
    converge: ../../playbooks/bootstrap.yml
    side_effect: ../shared/grow.yml
    destroy: ../shared/destroy.yml
scenario:
  test_sequence:
    - destroy
    - create
    - converge
    - idempotence
    - side_effect
    - side_effect use.yml
    - verify
    - destroy
