# What dpkg and rpm run for $package and its $units. No hook deletes data, keys or users.
# shellcheck shell=sh disable=SC2154 # `build` puts these variables in front

has_systemd() { [ -d /run/systemd/system ]; }

# A new installation starts nothing, as it has no configuration yet. An upgrade restarts what was running.
# A restart of ha-agent-hold leaves the instance's addresses, mounts and units as they are.
after_install() {
    if [ -e "/usr/lib/sysusers.d/$package.conf" ]; then systemd-sysusers "$package.conf"; fi
    systemd-tmpfiles --create "$package.conf"
    if has_systemd; then systemctl daemon-reload; fi
    if [ "$package" = ha-agent ] && has_systemd && ! agents_would_start; then return 0; fi
    for unit in $units; do
        case $unit in ha-backup.*) continue ;; esac # a backup under way may finish
        if [ -f "/etc/systemd/system/$unit" ]; then
            echo "warning: /etc/systemd/system/$unit hides the packaged unit; delete it and run 'systemctl reenable $unit'" >&2
        fi
        if has_systemd && may_restart "$unit"; then restart_if_running "$unit"; fi
    done
}

# A running agent keeps the configuration that it has read. One that does not come back looks like a failed server, which is then fenced.
agents_would_start() {
    config=/etc/ha-agent/agent.toml
    [ -e $config ] || return 0
    if [ "$(systemctl show --value -p DynamicUser ha-agent.service)" = yes ] && [ -z "$(find -L $config -perm -o=r)" ]; then
        echo "$config: ha-agent.service may not read it. Keep the key in a key_file, and run 'chmod o+r $config'." >&2
    elif /usr/bin/ha-agent read-config $config; then
        return 0
    fi
    echo "warning: the agents were not restarted. Correct the error above, and then install this package again." >&2
    return 1
}

# The watchdog's unit refuses to be stopped, and starts again by itself.
restart_if_running() {
    if [ "$1" != ha-agent-watchdog.service ]; then
        systemctl try-restart "$1"
    elif systemctl is-active --quiet "$1"; then
        systemctl kill "$1"
    fi
}

may_restart() { ! command -v policy-rc.d > /dev/null || policy-rc.d "$1" restart || [ $? != 101 ]; }

before_removal() {
    if [ "$package" = ha-agent ] && has_systemd && systemctl is-active --quiet ha-agent.service; then
        echo "ha-agent is running. Without its heartbeats the cluster would power this server off." >&2
        echo "First run 'hactl node maintenance on NODE --reason ...', then 'systemctl stop ha-agent' here." >&2
        exit 1
    fi
    if [ "$package" = ha-agent ] && [ -e /etc/ha-agent/watchdog.toml ]; then
        echo "This server's watchdog is armed, and could reset it. First run 'ha-agent watchdog disable'." >&2
        exit 1
    fi
    for unit in $units; do
        # The watchdog's process has nothing left to do, and ends with the next boot.
        if has_systemd && [ "$unit" != ha-agent-watchdog.service ]; then systemctl stop "$unit"; fi
        systemctl disable "$unit"
    done
    if [ "$package" = ha-agent ]; then remove_drop_ins; fi
}

# They let a unit start only on the holder's order, so it could never start again. agent/src/hold/system/unit_files.rs writes them.
remove_drop_ins() {
    for file in /etc/systemd/system/*.d/50-ha-agent-guard.conf /run/systemd/system/*.d/51-ha-agent-mounts.conf; do
        [ -e "$file" ] || continue
        rm "$file"
        folder=$(dirname "$file")
        rmdir --ignore-fail-on-non-empty "$folder"
        case $file in /etc/*)
            echo "warning: $(basename "$folder" .d) can now start without its volumes, also at boot; mask it if it runs elsewhere" >&2 ;;
        esac
    done
}

after_removal() {
    if has_systemd; then systemctl daemon-reload; fi
}
