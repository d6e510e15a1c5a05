"""Each scene follows the page up to a running service, and goes on under a writing client. The machines and the client are the judges."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection

from guide.page import Line
from rig.checks import require
from rig.normal_work import expect_no_alarm
from rig.wait import throughout, until
from service.client import Client, query
from service.network import CLIENTS
from service.watcher import Watcher, has_address

from . import intranet, page
from .intranet import IntranetWatcher, Uploader
from .machines import Machine, Site
from .mail import add_mail_service
from .patching import expect_short_pauses, rebooting
from .reader import REPEAT, Reader

WEB_ADDRESS = CLIENTS.address(60)
# Enough for a verdict and a fence, and well within the 30 s that a server gets to follow its partner.
SECOND_PORT_SECONDS = 10
# Longer than a heartbeat's interval and the probes, and shorter than the 2 s after which a server is suspected.
PORTS_APART_SECONDS = 0.8
# The last heartbeat precedes a hang, and the client and the check each notice the return at their next attempt.
DOWNTIME_ERROR_SECONDS_MAX = 2


@dataclass
class Pair:
    site: Site
    reader: Reader
    client: Client
    watcher: Watcher

    def expect_service_on(self, name: str) -> None:
        """This server alone has the service, and no committed row is lost."""
        other = "node-2" if name == "node-1" else "node-1"
        commit = self.client.next_commit(not_on=other)
        require(commit.server == name, f"the client is served by {commit.server}")

        self.watcher.check()
        holders = self.watcher.holders()
        require(holders == {name: {"address", "mount", "postgres"}}, f"{name} should have all of the service: {holders}")
        self.client.check_rows()
        print(f"{name} serves the client; {len(self.client.commits)} rows committed, none lost")

    def expect_powered_off(self, names: list[str]) -> None:
        require(self.site.powered_off() == names, f"powered off: {self.site.powered_off()}; expected: {names}")

    def hang(self, name: str) -> None:
        print(f"{name} hangs")
        self.site.machines[name].hang()


def admit_client(site: Site) -> None:
    """The client sends no password, and asks which server it has reached. That name lies outside the files that the nodes compare."""
    for name in ("node-1", "node-2"):
        site.machines[name].run(f"""cd /etc/postgresql/15/main
            sed -i '1i host all postgres {CLIENTS.address(0)}/24 trust' pg_hba.conf
            echo "cluster_name = '{name}'" > /etc/server-name.conf
            echo "include '/etc/server-name.conf'" > conf.d/client.conf""")


@contextmanager
def first_pair(site: Site) -> Iterator[Pair]:
    reader = Reader(site)
    formatted = next(number for number, line in enumerate(page.SET_UP, 1) if line.command.startswith("mkfs"))
    reader.follow(page.SET_UP[:formatted])
    admit_client(site)

    with closing(Watcher(site.machines[name] for name in ("node-1", "node-2"))) as watcher:
        watcher.start()
        reader.follow(page.SET_UP[formatted:])
        query("create table rows (n int primary key)")

        with closing(Client(connect_seconds=0.5, answer_seconds=2, pause_seconds=0.1)) as client:
            pair = Pair(site, reader, client, watcher)
            pair.expect_service_on("node-1")
            pair.expect_powered_off([])
            yield pair


def both_ways(site: Site) -> None:
    """The page's rehearsal, and then a failure of the other server that nobody announces."""
    evacuate, release = page.REHEARSAL
    with first_pair(site) as pair:
        pair.reader.follow([evacuate])
        pair.expect_service_on("node-2")
        require(not site.machines["node-1"].is_on(), "node-1 is still on")

        pair.reader.follow([release])
        pair.reader.wait_for_status("orders node-2 healthy node-1")
        pair.reader.wait_for_status("Nothing needs attention")
        pair.expect_service_on("node-2")
        pair.expect_powered_off(["node-1"])

        pair.hang("node-2")
        pair.expect_service_on("node-1")
        require(not site.machines["node-2"].is_on(), "node-2 is still on")


def normal_work(site: Site) -> None:
    with first_pair(site) as pair:
        third, active = site.machines["third"], site.machines["node-1"]
        expect_no_alarm(lambda: third.run("hactl status --check", check=False), active.run, "/etc /srv/orders")
        pair.expect_service_on("node-1")


def has_unacknowledged_data(machine: Machine) -> bool:
    """Towards a member. Such a connection would resume only at TCP's next attempt, up to two minutes after the switch is back."""
    connections = machine.run("ss --no-header --tcp --numeric state established dport = :7101").splitlines()
    return any(line.split()[1] != "0" for line in connections)


def switch(site: Site) -> None:
    """The servers' switch fails, and the spare's port comes up first."""
    with first_pair(site) as pair:
        active, spare, third = (site.machines[name] for name in ("node-1", "node-2", "third"))
        active.cut_cable()
        spare.cut_cable()
        pair.reader.wait_for_status("no quorum")
        throughout(5, "the third machine alone cuts no power", lambda: not site.powered_off())
        until("the third machine gives up its dead connections", lambda: not has_unacknowledged_data(third))

        spare.mend_cable()
        until("two members elect a leader", lambda: "no quorum" not in third.run("hactl status 2>&1", check=False))
        throughout(SECOND_PORT_SECONDS, "node-1 keeps its power", lambda: not site.powered_off())

        active.mend_cable()
        pair.reader.wait_for_status("Nothing needs attention")
        pair.expect_service_on("node-1")
        pair.expect_powered_off([])


def power_cut(site: Site) -> None:
    """All three machines lose power and get it back. The active server's network comes up last."""
    with first_pair(site) as pair:
        active, spare, third = (site.machines[name] for name in ("node-1", "node-2", "third"))
        for machine in (third, spare, active):
            machine.power_off()

        active.power_on()
        active.cut_cable()
        spare.power_on()
        third.power_on()
        third.wait_for_boot()
        pair.reader.wait_for_status("node-1 gets 30s to return")

        active.mend_cable()
        pair.reader.wait_for_status("Nothing needs attention")
        pair.expect_service_on("node-1")
        pair.expect_powered_off([])


@dataclass
class BusyPair:
    """A pair with both services, each under its client."""

    pair: Pair
    uploader: Uploader
    watcher: IntranetWatcher

    def order(self, command: str) -> None:
        self.pair.reader.follow([Line("third", f"hactl {command} --reason test --wait")])

    def expect(self, orders_on: str, intranet_on: str) -> None:
        """Each service is on this server alone, and neither has lost a write."""
        self.pair.expect_service_on(orders_on)

        self.uploader.next_upload()
        self.watcher.check()
        holders = self.watcher.holders()
        require(holders == {intranet_on: {"address", "mount", "nginx"}}, f"{intranet_on} should have all of intranet: {holders}")
        self.uploader.check_files()
        print(f"{intranet_on} takes the uploads; {len(self.uploader.uploads)} files acknowledged, none lost")


@contextmanager
def undisturbed(client: Client | Uploader) -> Iterator[None]:
    client.last_error = ""
    yield
    require(not client.last_error, f"the neighbour's client got an error: {client.last_error}")


@contextmanager
def busy_pair(pair: Pair) -> Iterator[BusyPair]:
    """Follows the page, and then gives nginx a volume to write to."""
    for name in ("node-1", "node-2"):
        pair.site.machines[name].run("install -D -m 644 /dev/stdin /etc/nginx/conf.d/uploads.conf", intranet.CONFIGURATION)

    with undisturbed(pair.client):
        pair.reader.follow(page.SECOND_SERVICE)
        pair.reader.wait_for_status("intranet node-2 healthy node-1 orders node-1 healthy node-2")
        pair.reader.follow(intranet.ADD_VOLUME)
        pair.reader.follow([Line("third", f"hactl instance show intranet    {REPEAT}(sync) - up")])
        pair.reader.wait_for_status("PROTECTED: 2 of 2 instances can fail over Nothing needs attention")

    with closing(IntranetWatcher(pair.watcher)) as watcher, closing(Uploader()) as uploader:
        watcher.start()
        yield BusyPair(pair, uploader, watcher)


def second_service(site: Site) -> None:
    """Each service moves without an error for the other's client. One power-off serves both, and one then returns to its home."""
    with first_pair(site) as pair, busy_pair(pair) as busy:
        busy.expect(orders_on="node-1", intranet_on="node-2")

        with undisturbed(busy.uploader):
            busy.order("instance move orders")
            busy.expect(orders_on="node-2", intranet_on="node-2")
        with undisturbed(pair.client):
            busy.order("instance move intranet")
            busy.expect(orders_on="node-2", intranet_on="node-1")
            busy.order("instance move intranet --to node-2")
            busy.expect(orders_on="node-2", intranet_on="node-2")
        pair.expect_powered_off([])
        pair.reader.wait_for_status("PROTECTED: 2 of 2")

        pair.hang("node-2")
        hung = time.time()
        uploaded, committed = busy.uploader.next_upload(), pair.client.next_commit(hung, not_on="node-2").at
        print(f"after the hang, orders is back in {committed - hung:.1f} s, and intranet in {uploaded - hung:.1f} s")
        busy.expect(orders_on="node-1", intranet_on="node-1")
        pair.expect_powered_off(["node-2"])
        require(site.power_offs("node-2") == 1, f"node-2 got {site.power_offs('node-2')} power-offs")

        with undisturbed(pair.client):
            pair.reader.follow([Line("third", "hactl policy set cautious services.return_after=10s --reason test")])
            busy.order("node release node-2")
            pair.reader.wait_for_status("intranet node-2 healthy node-1 orders node-1 healthy node-2")
            busy.expect(orders_on="node-1", intranet_on="node-2")


def unit_started_at(machine: Machine) -> float:
    """Debian's unit ends its start some time after PostgreSQL has begun to serve."""
    started = machine.run("systemctl show --value --timestamp=us -p ActiveEnterTimestamp postgresql@15-main.service")
    return float(machine.run(f"date +%s.%N --date '{started.strip()}'"))


def mail(site: Site) -> None:
    """The mail server dies with the leader and the database. One mail tells of that, and its advice is followed while no mail can be sent."""
    with first_pair(site) as pair:
        third = site.machines["third"]
        inbox = add_mail_service(site, pair.reader)
        pair.reader.follow(page.MAIL)
        require(all("test from" in it.subject for it in inbox.expect(3)), "each member sends a test")
        pair.reader.follow([Line("third", "hactl member transfer 1 --wait")])

        pair.hang("node-1")
        commit = pair.client.next_commit(not_on="node-1")
        [report] = inbox.expect(1)
        for words in ("node-1 failed at", "node-1 was powered off", "node-1 stays off", "mail and orders are not protected"):
            require(words in report.body, f"the report lacks: {words}")

        [stated] = re.findall(r"orders was started on node-2, and its clients waited about (\S+)s ", report.body)
        waited, rest_of_start = pair.client.outage_before(commit), max(0, unit_started_at(site.machines["node-2"]) - commit.at)
        print(f"the client has waited {waited:.1f} s, and the unit has started {rest_of_start:.1f} s later")
        require(abs(float(stated) - waited - rest_of_start) <= DOWNTIME_ERROR_SECONDS_MAX, f"the report states {stated} s")
        require(f" {stated}s " in third.run("hactl failover list"), "hactl states another downtime")

        advice = re.findall(r"^Next: .*: (hactl .*)$", report.body, re.MULTILINE)[0]
        pair.reader.follow([Line("third", "hactl instance shutdown mail --reason test --yes mail --wait"), Line("third", f"{advice} --wait")])
        pair.reader.wait_for_status("orders node-2 healthy node-1")
        pair.reader.wait_for_status("has undelivered mail")

        for machine in site.machines.values():
            machine.run("systemctl restart ha-supervisord")
            pair.reader.wait_for_status("has undelivered mail")
        pair.reader.follow([Line("third", "hactl instance start mail --reason test --wait")])

        [all_clear] = inbox.expect(1)
        require(all_clear.subject == "[prod] all is well again", f"the subject is {all_clear.subject}")
        pair.reader.follow([Line("third", f"hactl mail show    {REPEAT}Waiting: nothing")])
        inbox.expect(0)
        pair.expect_service_on("node-2")


def mail_without_quorum(site: Site) -> None:
    """A member says by itself that nothing would fail over: a leader that has lost the others, and a follower that starts alone."""
    with first_pair(site) as pair:
        inbox = add_mail_service(site, pair.reader)
        pair.reader.follow(page.MAIL)
        inbox.expect(3)
        pair.reader.follow([Line("third", "hactl member transfer 1 --wait")])

        for name in ("node-2", "third"):
            site.machines[name].run("systemctl kill --signal STOP ha-supervisord")
        [of_leader] = inbox.expect(1)
        require(of_leader.subject == "[prod] node-1 sees no leader", f"the subject is {of_leader.subject}")

        site.machines["node-1"].run("systemctl kill --signal STOP ha-supervisord")
        site.machines["node-2"].run("systemctl kill --signal KILL ha-supervisord")
        [of_follower] = inbox.expect(1)
        require(of_follower.subject == "[prod] node-2 sees no leader", f"the subject is {of_follower.subject}")
        pair.expect_service_on("node-1")


def patch(site: Site) -> None:
    """One command reboots both servers under both clients. Each service is started twice, and ends where it began."""
    with first_pair(site) as pair, busy_pair(pair) as busy, rebooting(site) as rebooted:
        busy.expect(orders_on="node-1", intranet_on="node-2")
        began = time.time()
        pair.reader.follow(page.PATCH)

        require(rebooted == ["node-1", "node-2"], f"these have rebooted: {rebooted}")
        require("Nothing needs attention" in site.machines["third"].run("hactl status"), "the patch has ended too early")
        busy.expect(orders_on="node-1", intranet_on="node-2")
        pair.expect_powered_off([])

        starts = {it.started for it in pair.client.commits if it.at > began}
        require(len(starts) == 3, f"PostgreSQL has run {len(starts)} times")
        expect_short_pauses("orders", [it.at for it in pair.client.commits], began)
        expect_short_pauses("intranet", list(busy.uploader.uploads.values()), began)


def failed_patch(site: Site) -> None:
    """The command fails on the spare. The patch stops before it touches the service, and again at a colleague's maintenance. Then it goes on."""
    with first_pair(site) as pair, rebooting(site) as rebooted:
        third = site.machines["third"]
        command = "hactl patch --yes --run 'echo {node} >> /root/ran; test -e /root/mended'"

        with undisturbed(pair.client):
            for words in ("the command for node-2 failed", "an earlier patch has not finished"):
                output = third.run(f"{command} 2>&1 || echo exit $?")
                require(words in output and "hactl patch --resume" in output and output.endswith("exit 1\n"), output)

        third.run("touch /root/mended; hactl node maintenance on node-2 --reason 'new fan'")
        output = third.run("hactl patch --resume 2>&1 || echo exit $?")
        require("into maintenance (new fan)" in output and output.endswith("exit 1\n"), output)

        pair.reader.follow([Line("third", "hactl node maintenance off node-2; hactl patch --resume")])
        require(third.run("cat /root/ran").split() == ["node-2", "node-2", "node-1"], "the command ran for other nodes")
        require("Nothing needs attention" in third.run("hactl status") and not rebooted, "the pair is not as it should be")
        pair.expect_service_on("node-2")


def expect_web_on(site: Site, name: str) -> None:
    holders = [it.name for it in site.machines.values() if has_address(it, WEB_ADDRESS)]
    require(holders == [name], f"{name} should have {WEB_ADDRESS}: {holders}")

    with closing(HTTPConnection(WEB_ADDRESS, timeout=10)) as connection:
        connection.request("GET", "/")
        require(connection.getresponse().status == 200, f"nginx on {name} does not serve its page")


def switch_of_second_pair(pair: Pair) -> None:
    """The members keep their quorum. The active server's port dies first, and comes up last."""
    active, spare = (pair.site.machines[name] for name in ("node-3", "node-4"))
    active.cut_cable()
    throughout(PORTS_APART_SECONDS, "node-3 keeps its power", lambda: not pair.site.powered_off())
    spare.cut_cable()
    pair.reader.wait_for_status("no spare fits; node-4: failed")

    spare.mend_cable()
    pair.reader.wait_for_status("node-3 gets 30s to return")
    active.mend_cable()
    pair.reader.wait_for_status("Nothing needs attention")

    pair.expect_powered_off([])
    expect_web_on(pair.site, "node-3")


def second_pair(site: Site) -> None:
    """The second pair finds its own spare, and survives its switch. When both of its servers are dead, the first pair still fails over."""
    with first_pair(site) as pair:
        site.add(["node-3", "node-4"])
        pair.reader.follow(page.SECOND_PAIR)
        pair.reader.wait_for_status("Nothing needs attention")
        expect_web_on(site, "node-3")
        switch_of_second_pair(pair)

        pair.hang("node-4")
        pair.reader.wait_for_status("no spare fits; node-4: failed")
        pair.hang("node-3")
        pair.reader.wait_for_status("its node node-3 has failed")
        pair.expect_service_on("node-1")

        pair.hang("node-1")
        pair.expect_service_on("node-2")
        pair.expect_powered_off(["node-1"])


SCENES: dict[str, Callable[[Site], None]] = {
    "both-ways": both_ways,
    "normal-work": normal_work,
    "switch": switch,
    "power-cut": power_cut,
    "second-service": second_service,
    "mail": mail,
    "mail-without-quorum": mail_without_quorum,
    "patch": patch,
    "failed-patch": failed_patch,
    "second-pair": second_pair,
}
