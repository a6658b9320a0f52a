# shellcheck shell=bash
# The demo's node: configuration, process management and socket access.

readonly NODE_NAME=demo1
readonly NODE_DATA=/var/lib/blixard
readonly NODE_RUN=/run/blixard
readonly NODE_GROUP=blixard
readonly IMAGE_USER=blixard-img # as in packaging/sysusers.d
readonly NODE_UNIT=blixardd-demo.service
readonly NODE_CONFIG=$PWD/.demo/node.toml
readonly NODE_LOG=$PWD/.demo/log/node.log
readonly NODE_PID=$PWD/.demo/node.pid
readonly BLIXARDD=$PWD/.venv/bin/blixardd
readonly BLIXARD=$PWD/.venv/bin/blixard

# with_node_group COMMAND...: runs COMMAND as the calling user with the node's group added. The group is added to this
# process only, because the user's login session predates the group.
with_node_group() {
    local group environment=(HOME="$HOME" PATH="$PATH" LANG="${LANG:-C.UTF-8}" TERM="${TERM:-dumb}")
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    else
        group=$(getent group "$NODE_GROUP" | cut -d: -f3) || return 1
        sudo -- setpriv --reuid="$(id -u)" --regid="$(id -g)" \
            --groups="$(id -G | tr ' ' ','),$group" \
            env "${environment[@]}" "$@"
    fi
}

node_ready() {
    # Only members of the node's group can access the directory.
    with_node_group test -S "$NODE_RUN/api.sock" && with_node_group timeout 60 "$BLIXARD" status >/dev/null 2>&1
}

node_alive() {
    local pid
    if has_systemd; then
        [[ $(systemctl is-active "$NODE_UNIT") == @(active|activating|reloading) ]]
    else
        # PIDs are reused, so check that the command line is still that of the demo's node.
        pid=$(cat "$NODE_PID" 2>/dev/null) && [ -n "$pid" ] && as_root grep -qzxF -- "$NODE_CONFIG" "/proc/$pid/cmdline" 2>/dev/null
    fi
}

refuse_foreign_node() {
    local path
    for path in "$NODE_DATA" "$NODE_RUN"; do
        if [ -e "$path" ] && ! ledger_has made "$path"; then
            fail "$path exists and was not created by the demo: this host already has a Blixard node" \
                "move it away, or use that node: blixard status"
        fi
    done
}

write_node_config() {
    cat >"$NODE_CONFIG" <<EOT
[node]
name = "$NODE_NAME"
data_dir = "$NODE_DATA"
run_dir = "$NODE_RUN"
group = "$NODE_GROUP"

[vm]
accelerator = "$1"
EOT
}

# start_node ACCELERATOR (kvm or tcg)
start_node() {
    [ -x "$BLIXARDD" ] || fail "$BLIXARDD is missing: the environment was created without the daemon" \
        "rm -r .venv && scripts/setup"
    refuse_foreign_node
    if ! getent group "$NODE_GROUP" >/dev/null; then
        ledger_add group "$NODE_GROUP"
        as_root groupadd --system "$NODE_GROUP"
    fi
    if ! getent passwd "$IMAGE_USER" >/dev/null; then
        ledger_add user "$IMAGE_USER"
        as_root useradd --system --user-group --no-create-home --home-dir / \
            --shell /usr/sbin/nologin "$IMAGE_USER"
    fi
    ledger_add made "$NODE_DATA"
    ledger_add made "$NODE_RUN"
    ledger_add node "$NODE_NAME"
    write_node_config "$1"
    if has_systemd; then start_node_unit; else start_node_process; fi
    wait_for_node
}

# Installs a copy of the packaged unit that runs from this checkout and lasts until the next boot.
start_node_unit() {
    local directory=/run/systemd/system
    as_root install -D -m 644 packaging/systemd/blixardd.service "$directory/$NODE_UNIT"
    as_root mkdir -p "$directory/$NODE_UNIT.d"
    # The checkout may be in a home directory or under /tmp.
    as_root tee "$directory/$NODE_UNIT.d/demo.conf" >/dev/null <<EOT
[Service]
ExecStart=
ExecStart="$BLIXARDD" --config "$NODE_CONFIG"
Environment=PYTHONDONTWRITEBYTECODE=1
ProtectHome=read-only
PrivateTmp=no
# The demo reports a failure instead of restarting.
Restart=no
EOT
    as_root systemctl daemon-reload
    # Do not block here: wait_for_node detects a daemon that exits, and shows its log.
    as_root systemctl start --no-block "$NODE_UNIT"
}

start_node_process() {
    if node_alive; then return; fi
    # Create the directories that StateDirectory and RuntimeDirectory would create under systemd.
    as_root install -d -m 711 "$NODE_DATA"
    as_root install -d -m 750 -g "$NODE_GROUP" "$NODE_RUN"
    # shellcheck disable=SC2016 # expanded by the shell that is started
    as_root setsid --fork sh -c 'echo $$ >"$1"; log=$2; shift 2; exec "$@" </dev/null >>"$log" 2>&1' \
        sh "$NODE_PID" "$NODE_LOG" env PYTHONDONTWRITEBYTECODE=1 "$BLIXARDD" --config "$NODE_CONFIG"
    for _ in $(seq 50); do
        if node_alive; then return; fi
        sleep 0.1
    done
}

wait_for_node() {
    local deadline=$((SECONDS + 300)) deaths=0
    until node_ready; do
        # A single check can run before the process has started, so require three failures in a row.
        if node_alive; then deaths=0; else deaths=$((deaths + 1)); fi
        if [ "$deaths" -ge 3 ]; then node_failed "the node exited before it was ready"; fi
        if [ $SECONDS -ge $deadline ]; then node_failed "the node was not ready after 5 minutes"; fi
        sleep 0.2
    done
}

node_failed() {
    node_log
    if has_systemd; then
        fail "$1" "$(as_root_prefix)journalctl -u $NODE_UNIT"
    else
        fail "$1" "$(as_root_prefix)$BLIXARDD --config $NODE_CONFIG"
    fi
}

node_log() {
    if has_systemd; then as_root journalctl -q --no-pager -o cat -n 20 -u "$NODE_UNIT"; else tail -n 20 "$NODE_LOG" || true; fi
}

stop_node() {
    local pid
    if has_systemd; then
        as_root systemctl stop "$NODE_UNIT" 2>/dev/null || true
        as_root rm -rf "/run/systemd/system/$NODE_UNIT" "/run/systemd/system/$NODE_UNIT.d"
        as_root systemctl daemon-reload
        as_root systemctl reset-failed "$NODE_UNIT" 2>/dev/null || true
    elif node_alive; then
        pid=$(cat "$NODE_PID")
        send_signal TERM "$pid"
        for _ in $(seq 450); do
            if ! node_alive; then return; fi
            sleep 0.2
        done
        send_signal KILL "$pid"
    fi
}
