#!/bin/sh
# boot.sh DIR AGENT [LOOP-DEVICE...]: runs systemd, as process 1 of new namespaces, with none of the host's units. /etc is kept in DIR.
set -eu
dir=$1 agent=$2
shift 2
mkdir -p "$dir/etc" "$dir/work" "$dir/srv" "$dir/dev"

mount -t tmpfs none "$dir/dev"
cp -a /dev/null /dev/zero /dev/random /dev/urandom "$@" "$dir/dev"
mkdir -p "$dir/dev/disk/by-id"
number=0
for device; do
    ln -s "$device" "$dir/dev/disk/by-id/wwn-0x600000000000000$number"
    number=$((number + 1))
done
mount --no-mtab --move "$dir/dev" /dev
mount -t overlay none -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/work" /etc
mount --no-mtab --bind "$dir/srv" /srv
for empty in /run /var/log /var/lib /usr/local/bin /lib/systemd/system /lib/systemd/system-generators; do
    mount -t tmpfs -o mode=755 none "$empty"
done
ln -s "$agent" /usr/local/bin/ha-agent

# The host's settings stay out of reach. With a read-only /sys, systemd does not wait for udev.
mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
mount -t sysfs -o ro none /sys
mount -t cgroup2 none /sys/fs/cgroup
mount --make-rshared /

ip link set lo up
ip link add eth0 up type veth peer name port
ip link set port up
ip address add 192.0.2.2/24 dev eth0
echo 1 > /proc/sys/net/ipv4/conf/port/arp_ignore

if [ ! -e /etc/ha-test ]; then
    rm -rf /etc/systemd/system /etc/ha-agent
    mkdir -p /etc/systemd/system/service.d /etc/ha-agent
    : > /etc/fstab
    : > /etc/ha-test
    echo 0123456789abcdef0123456789abcdef > /etc/machine-id
    # A test must not take priority over the other work of its host.
    printf '[Service]\nOOMScoreAdjust=0\nStandardOutput=append:%s\n' "$dir/log" > /etc/systemd/system/service.d/test.conf
    # `make test-planted` names its bug in the environment.
    [ -z "${CHAOS_PLANTED:-}" ] || echo "Environment=CHAOS_PLANTED=$CHAOS_PLANTED" >> /etc/systemd/system/service.d/test.conf
fi
for target in sysinit basic multi-user shutdown umount; do
    printf '[Unit]\nDefaultDependencies=no\n' > "/lib/systemd/system/$target.target"
done
exec env -i container=ha-test /lib/systemd/systemd --unit=multi-user.target --log-target=null
