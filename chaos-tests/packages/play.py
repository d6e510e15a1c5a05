"""Plays the commands of the manual as written, then what follows: a dead server, an upgrade, removal."""

import http.server
import json
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

from machines import PASSWORD, RUN, Bmc, sh, site, until

MEMBERS = {"sup-1": "10.0.0.1", "sup-2": "10.0.0.2", "sup-3": "10.0.0.3"}
SERVERS = {"db-1": "10.0.1.11", "db-2": "10.0.1.12", "spare-1": "10.0.1.13"}
GROUPS = {"members": MEMBERS, "servers": SERVERS}
# ipmi_sim lacks cipher suite 17, so we do what the guide says to do with such a BMC.
OLD_BMC = {"-C 17": "-C 3", "cipher_suite = 17": "cipher_suite = 3"}
notices = []


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        print("webhook:", body["text"])
        notices.extend((notice["name"], notice["status"]) for notice in body["notices"])
        self.send_response_only(204)
        self.end_headers()


def section(page, title):
    return Path("docs", page).read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]


def play(text, typed="", on=None):
    """Runs each `PROMPT# command` of the console blocks; a toml block is the inventory. Returns each command's output."""
    outputs = []
    for kind, block in re.findall(r"^```(console|toml)\n(.*?)^```", text, re.M | re.S):
        for old, new in OLD_BMC.items():
            block = block.replace(old, new)
        if kind == "toml":
            block = re.sub(r"<key of (.*?)>", lambda it: (hosts[it[1]].root / "etc/ha-agent/key").read_text().strip(), block)
            block = re.sub(r"<GUID of (.*?)>", lambda it: bmcs[it[1]].guid, block)
            (first.root / "root/inventory.toml").write_text(block.replace("<password>", PASSWORD))
            continue
        # There is no terminal at which to confirm.
        block = re.sub(r"evacuate (\S+)", r"\g<0> --yes \1", block)
        _, *parts = re.split(r"^([a-z0-9-]*)# ", block, flags=re.M)
        for prompt, command in zip(parts[::2], parts[1::2]):
            names = GROUPS.get(prompt, [prompt or on])
            outputs.append("".join(hosts[name].run(command.strip(), typed + "\n") for name in names))
    assert outputs, "this text has no commands"
    return outputs


def scrape():
    curl = "curl -sS --cacert /var/lib/ha/ca.pem --cert /var/lib/ha/admin.pem --key /var/lib/ha/admin.key"
    return first.attempt(curl + "".join(f" https://{address}:7201/metrics" for address in MEMBERS.values())).stdout


def all_members_are_up():
    until("the leader hears all members", lambda: len(re.findall(r"^ha_member_up.* 1$", scrape(), re.M)) == 3)


def the_guide_leads_to_an_armed_cluster():
    guide = Path("docs/getting-started.md").read_text().split("\n## Day by day")[0]
    print(f"the guide has {len(play(guide, PASSWORD))} command lines and {len(guide.split())} words")
    assert len(guide.split()) <= 1500
    all_members_are_up()
    assert "\nha_armed 1" in scrape()


def monitoring_is_set_up():
    threading.Thread(target=http.server.HTTPServer(("127.0.0.1", 8065), Receiver).serve_forever, daemon=True).start()
    play(section("monitoring.md", "Webhook"), "http://127.0.0.1:8065/hooks/key")
    assert notices.count(("HaTest", "event")) == 3
    page = section("monitoring.md", "Prometheus")
    (RUN / "ha-token").write_text(play(page)[0].split()[0])
    config = page.split("```yaml\n")[1].split("```")[0].replace("/etc/prometheus", str(RUN))
    (RUN / "prometheus.yml").write_text(config + "global: {scrape_interval: 5s, evaluation_interval: 5s}\n")
    sh(f"cd {first.root}; cp var/lib/ha/ca.pem {RUN}/ha-ca.pem; cp usr/share/ha-supervisor/alerts.yml {RUN}/ha-alerts.yml")
    flags = "--config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=127.0.0.1:9090 --log.level=warn"
    subprocess.Popen(["prometheus", *flags.split()], cwd=RUN)
    until("Prometheus scrapes all members", lambda: query("sum(up) == 3"))


def query(expression):
    command = ["promtool", "query", "instant", "http://127.0.0.1:9090", expression]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout.strip()


def fires(alert):
    return query(f'ALERTS{{alertname="{alert}",alertstate="firing"}}')


def a_dead_server_is_replaced_and_reported():
    assert not fires("HaFailoverHappened")
    notices.clear()
    hosts["db-2"].kill(hang=True)
    until("the webhook hears of the end", lambda: ("HaFailoverDone", "event") in notices)
    assert not hosts["db-2"].is_on() and hosts["spare-1"].is_on()
    until("the alert fires", lambda: fires("HaFailoverHappened"))
    for name in MEMBERS:
        until("the end is logged", lambda: hosts[name].succeeds("journalctl -u ha-supervisord -g 'billing runs on spare-1'"))
        journal = hosts[name].run("journalctl -u ha-supervisord -o cat -g phase=")
        assert re.findall(r"^ INFO .* phase=(\w+)", journal, re.M)[-5:] == "reserved fencing moving starting done".split()


def a_dead_member_and_a_dead_bmc_are_reported():
    hosts["sup-3"].kill()
    bmcs["db-1"].process.send_signal(signal.SIGSTOP)
    until("the webhook hears of the member", lambda: ("HaMemberDown", "firing") in notices)
    until("the alert fires", lambda: fires("HaMemberDown"))
    assert not first.succeeds("hactl node check db-1")
    until("the BMC's alert is pending", lambda: query('ALERTS{alertname="HaNodeUnfenceable",fault="unreachable"}'))
    for panel in json.loads(Path("docs/dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            expression = target["expr"].replace("$job", "ha-supervisor").replace("$__rate_interval", "1m")
            assert query(expression), f"the dashboard's panel {panel['title']!r} is empty"
    bmcs["db-1"].process.send_signal(signal.SIGCONT)
    hosts["sup-3"].start()
    until("the webhook hears that it is back", lambda: ("HaMemberDown", "resolved") in notices)
    assert any(hosts[name].succeeds("journalctl -u ha-supervisord -p warning -g 'm3 is down'") for name in MEMBERS)


def the_storage_daemon_runs_with_its_example():
    host = hosts["sup-2"]
    host.run("apt-get install -y ./ha-storage_*.deb; truncate -s 8M /srv/web-root; ! systemctl is-active ha-storage")
    host.run("sed 's/10.78.0.1/10.0.0.2/; s#/dev/vg0#/srv#; /^snapshot_program/d; /^backing/a backing_type = \"cached\"' "
             "/usr/share/ha-storage/ha-storage.toml > /etc/ha-storage.toml")
    host.run("cd /etc/ha-storage; umask 077; openssl rand -hex 32 > token; openssl rand -hex 8 > chap-n1\n"
             "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=sup-2 -keyout key.pem -out cert.pem")
    host.run("systemctl enable --now ha-storage; ha-storage check")
    until("it answers", lambda: host.succeeds("curl --cacert /etc/ha-storage/cert.pem https://sup-2:7400"))


def an_upgrade_with_renewed_certificates_moves_nothing():
    facts = lambda name: set(re.findall(rf"^{name}.*", scrape(), re.M))
    placed, dates = facts("ha_(?:instance_info|failover_start|armed)"), facts("ha_certificate_expiry")
    play(section("install.md", "Certificates"))
    members = [(name, "ha-supervisor", "ha-supervisord") for name in MEMBERS]
    for name, package, unit in members + [("db-1", "ha-agent", "ha-agent"), ("sup-2", "ha-storage", "ha-storage")]:
        show = f"systemctl is-active {unit}; systemctl is-enabled {unit}; systemctl show -p InvocationID {unit}"
        before = hosts[name].run(show)
        hosts[name].run(f"apt-get install -y ./next/{package}_*.deb")
        assert hosts[name].run(show) != before
        all_members_are_up()
    until("all hear the agent", lambda: scrape().count('ha_agent_silent{node="db-1"} 0') == 3)
    assert facts("ha_(?:instance_info|failover_start|armed)") == placed and not facts("ha_certificate_expiry") & dates
    assert scrape().count('ha_failover_total{result="done"} 0') == 3, "a restart counted old failovers"
    assert notices.count(("HaFailoverDone", "event")) == 1


def removal_keeps_data_and_endangers_no_server():
    server, member = hosts["db-1"], hosts["sup-3"]
    assert "would power this server off" in server.run("! apt-get remove -y ha-agent")
    first.run("hactl node maintenance on db-1 --reason removal")
    server.run("systemctl is-active ha-agent; systemctl stop ha-agent; apt-get purge -y ha-agent; test -s /etc/ha-agent/key")
    hosts["sup-2"].run("apt-get purge -y ha-storage; test -d /var/lib/ha-storage; ! systemctl is-active ha-storage")
    member.run("apt-get purge -y ha-supervisor; ! systemctl is-active ha-supervisord")
    # The same member comes back from the other two formats. Debian's rpm knows none of the dependencies.
    start = "systemctl enable --now ha-supervisord"
    rejoined = lambda: first.succeeds("cd /var/lib/ha; curl -f --cacert ca.pem --cert admin.pem --key admin.key https://10.0.0.3:7201/healthz")
    member.run(f"rpm --install --nodeps ha-*.rpm; {start}")
    until("it has a leader", rejoined)
    member.run("rpm --erase ha-supervisor ha-agent ha-storage; ! systemctl is-active ha-supervisord")
    play(section("install.md", "The tar archive"), on=member.name)
    member.run(f"{start}; test $(stat -c %U:%a /var/lib/ha) = ha:700")
    until("it has a leader", rejoined)


with site(Path(sys.argv[1]), MEMBERS | SERVERS) as hosts:
    first = hosts["sup-1"]
    bmcs = {name: Bmc(hosts[name], address.replace(".1.", ".9.")) for name, address in SERVERS.items()}
    try:
        for step in [
            the_guide_leads_to_an_armed_cluster,
            monitoring_is_set_up,
            a_dead_server_is_replaced_and_reported,
            a_dead_member_and_a_dead_bmc_are_reported,
            the_storage_daemon_runs_with_its_example,
            an_upgrade_with_renewed_certificates_moves_nothing,
            removal_keeps_data_and_endangers_no_server,
        ]:
            print(f"\n=== {step.__name__.replace('_', ' ')}")
            step()
    finally:
        for bmc in bmcs.values():
            bmc.process.kill()
print("\nall passed")
