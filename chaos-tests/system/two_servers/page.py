"""The commands of docs/two-servers.md."""

from guide.page import lines
from service.site import REPOSITORY

COMMANDS_MAX = 20
TEXT = (REPOSITORY / "docs/two-servers.md").read_text()

_guide, _rest = TEXT.split("\n## What happens when\n")
_, _second_pair = _rest.split("\n## Add a second pair\n")
_set_up, _rehearsal = _guide.split("\n## 4. Rehearse a failover\n")
SET_UP, REHEARSAL, SECOND_PAIR = lines(_set_up), lines(_rehearsal), lines(_second_pair)
