---
# Bare hosts become two nodes and a witness. A host loses power, its VM fails over, and the host rejoins.
#   PATH=$PWD/.venv/bin:$PATH molecule test -s high_availability
prerun: false
ansible:
  env:
    BLIXARD_LAB: molecule-high-availability
    LAB_OPTIONS: --bare --with-libvirt --release trixie
    BLIXARD_ENDPOINT: ssh://node2,ssh://node1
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
        - --inventory=${MOLECULE_SCENARIO_DIRECTORY}/inventory
  playbooks:
    create: ../shared/create.yml
    prepare: ../../playbooks/bootstrap.yml
    converge: converge.yml
    side_effect: note.yml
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
    - verify failed_over.yml
    - side_effect power_on.yml
    - verify
    - destroy
