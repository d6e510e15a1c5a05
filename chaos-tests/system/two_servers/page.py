"""The commands of docs/two-servers.md."""

from guide.page import lines
from service.site import REPOSITORY

COMMANDS_MAX = 20
SECOND_SERVICE_COMMANDS_MAX = 5
TEXT = (REPOSITORY / "docs/two-servers.md").read_text()

_guide, _rest = TEXT.split("\n## What happens when\n")
_rest, _second_pair = _rest.split("\n## Add a second pair\n")
_, _second_service = _rest.split("\n## Add a second service\n")
_set_up, _rehearsal = _guide.split("\n## 4. Rehearse a failover\n")
SET_UP, REHEARSAL = lines(_set_up), lines(_rehearsal)
SECOND_SERVICE, SECOND_PAIR = lines(_second_service), lines(_second_pair)
