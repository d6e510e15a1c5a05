"""No volume and no address is in use on two machines by our action.

An operator may mount a volume that a holder has. A holder may mount one that an operator has only while the cluster cannot know of that.
"""

from ..draw import name_of
from .history import Evidence

# A holder finds a mount within 2 s. Its report and the leader's next order take up to two polls.
KNOWN_AFTER = 8_000


class SharingRule:
    def __init__(self) -> None:
        # What the holders had at the last observation.
        self._held: set[tuple[int, str]] = set()
        # For each operator's mount, how long its holder has been able to report it. It stays known once it is.
        self._reportable_for: dict[tuple[int, str], int] = {}

    def check(self, evidence: Evidence) -> str | None:
        now = evidence.now
        earlier, self._reportable_for = self._reportable_for, {}
        for number, machine in enumerate(now.machines):
            for part in machine.operator_mounts:
                length = earlier.get((number, part), 0)
                if now.has_quorum and machine.can_be_asked():
                    length += now.step
                elif length < KNOWN_AFTER:
                    length = 0
                self._reportable_for[number, part] = length

        before = self._held
        self._held = {(number, part) for number, machine in enumerate(now.machines) for part in machine.parts}
        known = {mount for mount, length in self._reportable_for.items() if length >= KNOWN_AFTER}

        for number, part in sorted(self._held - before):
            for user, uses in (("the holder", self._held), ("an operator", known)):
                if others := [other for other, same in uses if other != number and same == part]:
                    return f"{name_of(number)} takes {part}, which {user} has on {name_of(min(others))}"
        return None
