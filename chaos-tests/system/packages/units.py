"""The units and the packages' hooks under systemd: new mounts, other user ids, a late address, upgrade and removal."""

import sys
from pathlib import Path

from rig.commands import shell

from machines import site, until

WORK = Path(sys.argv[1])
# What `make packages` of earlier releases wrote. A site may have raised the revision.
RELEASED = ["0.1.0-1", "0.1.0-99", "0.3.0-1", "0.3.0-99", "0.4.0-1", "0.4.0-99"]
NEW_MOUNT = "mkdir /srv/volume; echo /srv/volume /var/lib/ha none bind,nofail >> /etc/fstab; systemctl daemon-reload; mount /var/lib/ha"


def the_packages_upgrade_those_of_earlier_releases() -> None:
    for package in "ha-supervisor", "ha-agent", "ha-storage":
        deb = shell(f"dpkg-deb --field {WORK}/packages/{package}_*.deb Version").strip()
        rpm = shell(f"rpm --query --queryformat '%{{EVR}}' --package {WORK}/packages/{package}-*.rpm")
        for released in RELEASED:
            shell(f"dpkg --compare-versions {deb} gt {released}")
            assert shell(f"""rpm --eval '%{{lua: print(rpm.vercmp("{rpm}", "{released}"))}}'""") == "1\n", rpm


def members_start_on_new_mounts() -> None:
    for host in first, second:
        host.run(f"apt-get install -y ./ha-supervisor_*.deb; {NEW_MOUNT}; test $(stat -c %U /var/lib/ha) = root")
    first.run("ha-supervisord init --cluster prod --host 10.0.0.1 --start")
    first.run("ha-supervisord invite --id 2 --host 10.0.0.2 | ssh node-2 ha-supervisord join --start")
    for host in first, second:
        assert host.run("stat -c %U:%a /var/lib/ha; find /var/lib/ha ! -user ha") == "ha:700\n"
        assert host.run("ha-supervisord check").endswith(": good\n")


def another_owner_is_named_by_check_and_mended_by_the_unit() -> None:
    for owner in "4242:4242", "root:root":
        second.run(f"systemctl stop ha-supervisord; chown -R {owner} /var/lib/ha")
        said = second.run("ha-supervisord check")
        assert "/var/lib/ha/member.key" in said and "run `ha-supervisord fix-owner`" in said and "good" not in said
        assert second.run("systemctl start ha-supervisord; ha-supervisord check").endswith(": good\n")


def root_keeps_the_key_that_it_took() -> None:
    first.run("chown root /var/lib/ha/ca.key; systemctl restart ha-supervisord; test $(stat -c %U /var/lib/ha/ca.key) = root")
    fix = first.run("ha-supervisord check").split("`")[1]
    assert first.run(f"{fix}; ha-supervisord check").endswith(": good\n")


def a_member_does_not_start_without_its_mount() -> None:
    second.run("systemctl stop var-lib-ha.mount; sed -i 's/none bind,/ext4 /' /etc/fstab; systemctl daemon-reload")
    assert "A dependency job" in second.run("! systemctl start ha-supervisord")
    second.run("sed -i 's/ext4 /none bind,/' /etc/fstab; systemctl daemon-reload; systemctl start ha-supervisord; mountpoint /var/lib/ha")


def a_member_returns_after_a_power_cut_although_its_address_is_late() -> None:
    second.power_off()
    shell(f"ip address delete {second.address}/32 dev lo")
    second.power_on()
    restarted = "test $(systemctl show --value -p NRestarts ha-supervisord) -ge 6"
    until("it has tried more often than the unit's start limit", lambda: second.succeeds(restarted), seconds=300)
    shell(f"ip address add {second.address}/32 dev lo")
    until("it runs", lambda: second.succeeds("systemctl is-active ha-supervisord"))
    until("the cluster has a quorum", lambda: second.succeeds("hactl disarm --reason back"))
    assert shell(f"ss -Hltn src {second.address}:7301"), "it does not listen for holders"


def an_upgrade_restarts_the_holder_and_not_its_service() -> None:
    key = "5a" * 32
    second.run("cat > /etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n")
    second.run(f"apt-get install -y ./ha-agent_*.deb; umask 077; echo {key} > /etc/ha-agent/key")
    second.run("cat > /etc/ha-agent/agent.toml", """node = "node-2"
        key_file = "/etc/ha-agent/key"
        paths = [{ name = "a", members = ["10.0.0.1:7301", "10.0.0.2:7301"] }]
        hold = { units = ["web.service"] }""")
    second.run("systemctl enable --now ha-agent ha-agent-hold")
    first.run("hactl apply --force -f -", f"""node = [{{ name = "node-2", agent_key = "{key}" }}]
        instance = [{{ name = "web", node = "node-2", units = ["web.service"] }}]""")
    until("the holder starts the service", lambda: second.succeeds("systemctl is-active web"))

    def runs() -> list[str]:
        return second.run("systemctl show --value -p InvocationID ha-agent-hold web").split()

    holder, service = runs()
    second.run("apt-get install -y ./next/ha-agent_*.deb; systemctl is-active ha-agent-hold; systemctl is-enabled ha-agent-hold")
    assert runs()[0] != holder and runs()[1] == service


def an_upgrade_restarts_no_agent_that_would_not_come_back() -> None:
    runs = "systemctl is-active ha-agent ha-agent-hold; systemctl show --value -p InvocationID ha-agent ha-agent-hold"
    before = second.run(runs)

    for mistake, words, correction in [
        ("sed -i '1i intervall = 1'", "intervall", "sed -i /intervall/d"),
        ("chmod 600", "may not read it", "chmod 644"),
    ]:
        said = second.run(f"{mistake} /etc/ha-agent/agent.toml; dpkg --install ./next/ha-agent_*.deb 2>&1")
        assert words in said and "the agents were not restarted" in said, said
        assert second.run(runs) == before
        second.run(f"{correction} /etc/ha-agent/agent.toml")

    second.run("dpkg --install ./next/ha-agent_*.deb")
    assert second.run(runs) != before


def removal_disables_the_holder_and_deletes_only_its_drop_ins() -> None:
    drop_ins = "find /etc/systemd/system/web.service.d -type f -printf '%f\\n'"
    assert "ha-agent" in second.run(f"echo '[Unit]' > /etc/systemd/system/web.service.d/own.conf; {drop_ins}")
    assert "warning: web.service can now start" in second.run("systemctl stop ha-agent; apt-get remove -y ha-agent")
    assert second.run(f"{drop_ins}; find /etc/systemd/system /run/systemd/system -name '*ha-agent*'") == "own.conf\n"
    second.run("systemctl is-active web; if systemctl is-active ha-agent-hold; then false; fi; rm -r /run/ha; systemctl restart web")


with site(WORK, {"node-1": "10.0.0.1", "node-2": "10.0.0.2"}) as hosts:
    first, second = hosts.values()
    for step in [
        the_packages_upgrade_those_of_earlier_releases,
        members_start_on_new_mounts,
        another_owner_is_named_by_check_and_mended_by_the_unit,
        root_keeps_the_key_that_it_took,
        a_member_does_not_start_without_its_mount,
        a_member_returns_after_a_power_cut_although_its_address_is_late,
        an_upgrade_restarts_the_holder_and_not_its_service,
        an_upgrade_restarts_no_agent_that_would_not_come_back,
        removal_disables_the_holder_and_deletes_only_its_drop_ins,
    ]:
        print(f"\n=== {step.__name__.replace('_', ' ')}")
        step()
print("\nall passed")
