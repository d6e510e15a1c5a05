"""The commands of docs/several-servers.md, with those of docs/two-servers.md to which it sends its reader."""

from rig.checks import require

from page import DOCS, FIRST_STEPS, Line, blocks, commands_of

PAGE = "several-servers.md"
TEXT = (DOCS / PAGE).read_text()
COMMANDS_MAX = 25

# The page must have these sentences, because `changed` does what they say.
CHANGES = (
    "Run each command that has the prompt `both#` on all four servers. Skip the one that has the prompt `third#`.",
    "Add `open-iscsi` to the packages that you install.",
    "Write `10.0.0.3` in place of `10.0.0.9`",
    "In place of the `hactl node add` there, run the two commands below.",
)


def changed(line: Line, add_nodes: list[Line]) -> list[Line]:
    """What the reader types in place of a line of two-servers.md."""
    if line.prompt == "third":
        return []
    if line.command.startswith("hactl node add"):
        return add_nodes

    command = line.command.replace("install -y postgresql", "install -y postgresql open-iscsi").replace("10.0.0.9", "10.0.0.3")
    return [Line("all" if line.prompt == "both" else line.prompt, command)]


def commands() -> list[Line]:
    for sentence in CHANGES:
        require(sentence in TEXT, f"the rig makes a change that the page does not name: {sentence}")

    add_nodes = commands_of(PAGE, "1. Install, and start the cluster")
    first_steps = [it for line in commands_of("two-servers.md", *FIRST_STEPS) for it in changed(line, add_nodes)]
    return first_steps + commands_of(PAGE)[len(add_nodes) :]


def inventory() -> str:
    [only] = blocks(TEXT, "toml")
    return only
