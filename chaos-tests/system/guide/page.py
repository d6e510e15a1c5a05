"""Reads the commands of the manual's pages."""

import re
from dataclasses import dataclass
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
# The steps of two-servers.md with which the other guides begin.
FIRST_STEPS = ("1. Install", "2. Start the cluster")


@dataclass(frozen=True)
class Line:
    prompt: str
    command: str

    def typed(self, servers: list[str]) -> dict[str, str]:
        """The command for each machine that the prompt stands for."""
        if self.prompt == "node-N":
            return {name: re.sub(r"(?<![A-Za-z])N\b", name[-1], self.command) for name in servers[:3]}
        return dict.fromkeys(servers if self.prompt == "all" else [self.prompt], self.command)

    def count(self) -> int:
        """Each side of a pipe or a list counts, and each substitution. A loop would hide commands."""
        bare = re.sub(r"\\\n|'[^']*'|\"[^\"$`]*\"| # .*", "", self.command)
        if re.search(r"(^|\s)(do|xargs|sh|bash|eval)\s", bare):
            raise ValueError(f"this is a script: {self.command}")
        return len(re.split(r"[&|;\n]+|[$<]\(|`", bare))


def blocks(text: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def lines(text: str) -> list[Line]:
    found = []
    for block in blocks(text, "console"):
        before, *parts = re.split(r"^([\w-]+)# ", block, flags=re.MULTILINE)
        if before:
            raise ValueError(f"a command without a prompt: {before}")
        found += [Line(prompt, command.strip()) for prompt, command in zip(parts[::2], parts[1::2], strict=True)]
    return found


def commands_of(file: str, *sections: str) -> list[Line]:
    """Those of the whole page, or of the sections with these titles."""
    text = (DOCS / file).read_text()
    if not sections:
        return lines(text)
    return [line for title in sections for line in lines(text.split(f"\n## {title}\n")[1].split("\n## ")[0])]
