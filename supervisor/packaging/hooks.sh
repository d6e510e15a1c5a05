# What dpkg and rpm run for $package and its $unit. No hook deletes data, keys or users.
# shellcheck shell=sh disable=SC2154 # `build` puts these variables in front

has_systemd() { [ -d /run/systemd/system ]; }

# A new installation starts nothing, as it has no configuration yet. An upgrade restarts what was running.
after_install() {
    if [ -e "/usr/lib/sysusers.d/$package.conf" ]; then systemd-sysusers "$package.conf"; fi
    systemd-tmpfiles --create "$package.conf"
    if [ -f "/etc/systemd/system/$unit" ]; then
        echo "warning: /etc/systemd/system/$unit hides the packaged unit; delete it and run 'systemctl reenable $unit'" >&2
    fi
    if has_systemd; then
        systemctl daemon-reload
        if [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d "$unit" restart || [ $? != 101 ]; then
            systemctl try-restart "$unit"
        fi
    fi
}

before_removal() {
    if has_systemd && systemctl is-active --quiet "$unit" && [ "$package" = ha-agent ]; then
        echo "ha-agent is running. Without its heartbeats the cluster would power this server off." >&2
        echo "First run 'hactl node maintenance on NODE --reason ...', then 'systemctl stop ha-agent' here." >&2
        exit 1
    fi
    if has_systemd; then systemctl stop "$unit"; fi
    systemctl disable "$unit"
    if [ "$package" = ha-supervisor ]; then
        if has_systemd; then systemctl stop ha-backup.timer; fi
        systemctl disable ha-backup.timer
    fi
}

after_removal() {
    if has_systemd; then systemctl daemon-reload; fi
}
