# shellcheck shell=bash
# The multi-host demo. It forms a cluster in a lab, distributes an image, powers off the leader while the
# playbook runs, live-migrates a VM between the remaining hosts, reboots each host while its VMs keep running
# elsewhere, and cuts the power of a host whose VM then fails over.

readonly DEMO_LAB=(scripts/lab --name demo)
readonly CLUSTER_ACCESS=.demo/access # an API token of the cluster, and its CA
readonly DATA_IMAGE=demo-data:1          # an image of random bytes, large enough to show progress
readonly DATA_IMAGE_MB=96
readonly LINK_RATE=100mbit
readonly ROLLING=playbooks/rolling_migration.yml

# set_up_cluster HOSTS
set_up_cluster() {
    local names endpoints leader line
    mapfile -t names < <(seq -f 'node%g' "$1")
    step "[1/10]" "system packages" "$LOGS/1-packages.log" install_tools
    step "[2/10]" "python environment" "$LOGS/2-python.log" make_environment
    step "[3/10]" "guest image" "$LOGS/3-image.log" build_guest_image
    step "[4/10]" "lab" "$LOGS/4-lab.log" bring_up_lab "${names[@]}"
    step "[5/10]" "cluster" "$LOGS/5-cluster.log" make_cluster "${names[@]}"
    distribute_image "${names[@]}"
    leader=$(leader_as_seen_by "${names[0]}")
    # The first endpoint receives the image and the VM. The leader goes last, because it is about to be killed.
    endpoints=$(endpoints_of "$leader" "${names[@]}")
    echo "[7/10] ansible-playbook $PLAYBOOK"
    run_playbook cluster_log with_access "$endpoints" | while IFS= read -r line; do
        echo "$line"
        if [[ $line == "TASK [Share the image]"* ]]; then kill_once "$leader"; fi
    done
    migrate_once "$endpoints" "${names[@]}"
    rolling_reboot_once "$endpoints" "${names[@]}"
    fail_over_once "$endpoints" "$leader"
    echo
    "${DEMO_LAB[@]}" status
    echo
    echo "Next: scripts/lab --name demo ssh node2 blixard cluster status · scripts/lab --name demo up · scripts/demo --down"
    show_sign_in_link "$(ssh_to "${names[0]}" blixard ui --quiet --valid-for 1h --url "${endpoints%%,*}" </dev/null)" \
        "scripts/lab --name demo ssh ${names[0]} blixard ui"
}

# with_access ENDPOINTS COMMAND...: runs COMMAND with credentials for the cluster's API.
with_access() {
    env BLIXARD_ENDPOINT="$1" BLIXARD_TOKEN="$(cat $CLUSTER_ACCESS/token)" \
        BLIXARD_CA_FILE="$PWD/$CLUSTER_ACCESS/ca.pem" "${@:2}"
}

# distribute_image HOST...: imports an image on the first host, and the other hosts fetch it peer-to-peer.
# On a terminal, a diagram shows the transfers. A second run skips this step.
distribute_image() {
    local blixard data=.demo/data.raw
    echo "[6/10] distributing a $DATA_IMAGE_MB MB image to $# hosts, each limited to $LINK_RATE/s"
    if [ -n "$(ledger_values spread)" ]; then return; fi
    blixard=(with_access "$(endpoints_of "$2" "$1")" .venv/bin/blixard)
    head -c "$((DATA_IMAGE_MB * 1000000))" /dev/urandom >$data
    "${blixard[@]}" image import $data --name "${DATA_IMAGE%:*}" --version "${DATA_IMAGE#*:}"
    rm $data
    "${DEMO_LAB[@]}" up --hosts $# --rate "$LINK_RATE" >>"$LOGS/6-spreading.log" 2>&1
    "${blixard[@]}" image pin "$DATA_IMAGE" all
    "${DEMO_LAB[@]}" up --hosts $# --rate none >>"$LOGS/6-spreading.log" 2>&1
    "${blixard[@]}" image transfers "$DATA_IMAGE"
    "${blixard[@]}" image delete "$DATA_IMAGE" --yes
    ledger_add spread "$DATA_IMAGE"
}

install_tools() {
    if [ ! -d .cache ]; then ledger_add made "$PWD/.cache"; fi
    scripts/setup --only packages
}

bring_up_lab() {
    # The QEMU of Debian 12 can crash an emulated guest in a live migration.
    local release=(--release trixie)
    if [ -f .lab/demo/releases ]; then release=(); fi # existing hosts cannot change their release
    "${DEMO_LAB[@]}" up --hosts $# "${release[@]}"
    summarise "$*"
}

make_cluster() {
    form_cluster "$@"
    if [ ! -s $CLUSTER_ACCESS/token ]; then
        (umask 077 && mkdir -p $CLUSTER_ACCESS)
        ssh_to "$1" cat /var/lib/blixard/ca.pem >$CLUSTER_ACCESS/ca.pem
        ssh_to "$1" blixard token create --name demo --role operator --quiet >$CLUSTER_ACCESS/token
    fi
    summarise "$(leader_as_seen_by "$1") is the leader"
}

# form_cluster HOST...: joins the other hosts to the first host's cluster.
form_cluster() {
    local first=$1 members host
    shift
    members=$(ssh_to "$first" blixard cluster status --quiet)
    for host in "$@"; do
        if grep -qx "$host" <<<"$members"; then continue; fi
        ssh_to "$first" blixard cluster token create | ssh_to "$host" blixard cluster join "$first:8001" --token-file -
    done
}

# ssh_to HOST COMMAND...
ssh_to() {
    "${DEMO_LAB[@]}" ssh "$@"
}

leader_as_seen_by() {
    ssh_to "$1" blixard status --output json </dev/null |
        .venv/bin/python -c 'import json, sys; print(json.load(sys.stdin)["cluster"]["leader"])'
}

# endpoints_of LAST HOST...: prints the hosts' API endpoints, comma-separated, with the endpoint of LAST at the
# end.
endpoints_of() {
    local last=$1 host
    shift
    for host in $(printf '%s\n' "$@" | grep -vx "$last") "$last"; do
        echo "https://$(ssh_to "$host" hostname -I </dev/null | cut -d' ' -f1):8001"
    done | paste -sd,
}

# kill_once HOST: powers off HOST in the first run only, because a second run must change nothing.
kill_once() {
    if [ -n "$(ledger_values killed)" ]; then return; fi
    ledger_add killed "$1"
    "${DEMO_LAB[@]}" kill "$1"
    echo "     powered off the leader, $1"
}

# migrate_once ENDPOINTS HOST...: live-migrates the VM while its guest prints a counter. A second run skips this
# step.
migrate_once() {
    local endpoints=$1 lost host up=()
    shift
    if [ -n "$(ledger_values moved)" ]; then
        echo "[8/10] web1 was migrated in an earlier run"
        return
    fi
    echo "[8/10] live-migrating web1 while its guest prints a counter on the console"
    lost=$(ledger_values killed)
    for host in "$@"; do
        if [ "$host" != "$lost" ]; then up+=("$host"); fi
    done
    with_access "$endpoints" .venv/bin/python scripts/lib/demo_move.py web1 "${up[@]}"
    ledger_add moved web1
}

# rolling_reboot_once ENDPOINTS HOST...: drains and reboots each host, then migrates its VMs back.
# A second run skips this step.
rolling_reboot_once() {
    local endpoints=$1 log=$LOGS/9-rolling.log
    shift
    if [ -n "$(ledger_values rolled)" ]; then
        echo "[9/10] the hosts were rebooted in an earlier run"
        return
    fi
    echo "[9/10] ansible-playbook $ROLLING: rebooting each host while its VM keeps running on another host"
    "${DEMO_LAB[@]}" up --hosts $# >"$log" 2>&1 # restarts the host that was powered off
    if ! BLIXARD_LAB=demo with_access "$endpoints" \
        .venv/bin/python scripts/lib/demo_rolling.py "$@" -- \
        env PYTHONDONTWRITEBYTECODE=1 ANSIBLE_HOME="$PWD/.demo/ansible" ANSIBLE_COLLECTIONS_PATH="$PWD" \
        .venv/bin/ansible-playbook -i inventories/lab "$ROLLING" \
        -e '{"blixard_reboot_reason": "the demo reboots every host", "blixard_upgrade": "never"}' \
        </dev/null 2>>"$log"; then
        show_failure 1 "$log"
        exit 1
    fi
    sed -n '/Show the result/,$p' "$log"
    ledger_add rolled "$*"
}

# fail_over_once ENDPOINTS HOST: cuts the power of HOST while it runs a VM with high availability, and starts
# HOST again after the failover. A second run skips this step.
fail_over_once() {
    if [ -n "$(ledger_values failed_over)" ]; then
        echo "[10/10] db1 failed over in an earlier run"
        return
    fi
    echo "[10/10] cutting the power of a host whose VM has high availability"
    with_access "$1" .venv/bin/python scripts/lib/demo_failover.py "$2" "${DEMO_LAB[@]}" kill "$2"
    ledger_add failed_over db1
    "${DEMO_LAB[@]}" start "$2"
}

cluster_log() {
    ssh_to node2 journalctl -q --no-pager -o cat -n 20 -u blixardd </dev/null
}

# remove_lab KEEP_PACKAGES (yes or no)
remove_lab() {
    if [ ! -d .lab/demo ]; then return; fi
    if [ "$1" = yes ] || [ "$(find .lab -mindepth 1 -maxdepth 1 | wc -l)" -gt 1 ]; then
        "${DEMO_LAB[@]}" down
    else
        "${DEMO_LAB[@]}" down --purge
    fi
}
