"""The runner on a repository of its own, whose suites take no time; and its table against the real Makefile."""

import contextlib
import io
import math
import os
import re
import signal
import subprocess
import sys
import tempfile
import unittest
from functools import partial
from pathlib import Path
from unittest import mock

import run
from results import WIDTH
from table import SUITES, Selection, Suite

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[2]

MAKEFILE = f"""
good other: ## Passes ## ONLY=word; FIRST=target
\t@echo $@ >> target/ran
bad:
\t@echo $@ >> target/ran; test -e target/mended
skips:
\t@echo $@ >> target/ran; {HERE}/skip mounts "no loop device" > /dev/null
leaves:
\t@echo $@ >> target/ran; {HERE}/skip vlans "no 8021q" test-volumes > /dev/null
reads:
\t@timeout 60 cat target/pipe
writes:
\t@echo through the pipe | timeout 60 tee target/pipe > /dev/null
fails-with-pid:
\t@echo $$PPID > target/pipe; false
awaits-pid:
\t@timeout 60 {sys.executable} -c 'import os, select; select.select([os.pidfd_open(int(input()))], [], [])' < target/pipe
endless:
\t@tail -f /dev/null
interrupted:
\t@kill -INT {os.getpid()}
"""


def suites(*names: str) -> list[Suite]:
    return [Suite(name, Selection.TEST) for name in names]


def in_background(name: str) -> Suite:
    return Suite(name, Selection.TEST, in_background=True)


class Runner(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))
        # Not the options of the run that this test is part of.
        self.enterContext(mock.patch.dict(os.environ, {"PATH": os.environ["PATH"]}, clear=True))
        # make's complaints about the failing suites would read like failures of this test.
        self.enterContext(mock.patch("subprocess.Popen", partial(subprocess.Popen, stderr=subprocess.DEVNULL)))

        Path("Makefile").write_text(MAKEFILE)
        Path(".gitignore").write_text("/target\n")
        subprocess.run("git init -q && git add . && git -c user.name=t -c user.email=t@example.org commit -qm first", shell=True, check=True)
        run.WORK.mkdir(parents=True)

    def play(self, table: list[Suite], selection: Selection = Selection.TEST, is_root: bool = True, end_within: float = math.inf) -> int:
        """Returns the exit code. What was printed is then in `self.printed`, and the targets that ran in `self.ran`."""
        ran = Path("target/ran")
        ran.write_text("")
        with mock.patch.object(run, "SUITES", table), contextlib.redirect_stdout(io.StringIO()) as printed:
            code = run.run_selection(selection, is_root, end_within)
        self.printed, self.ran = printed.getvalue(), ran.read_text().split()
        return code

    def test_a_failure_ends_a_short_run_and_the_table_is_still_printed(self) -> None:
        self.assertEqual(self.play(suites("good", "bad", "other")), 1)
        self.assertEqual(self.ran, ["good", "bad"])
        self.assertRegex(self.printed, r"good +passed .*\nbad +FAILED .*\nother +not reached\n")

    def test_a_background_suite_runs_beside_the_next_one(self) -> None:
        os.mkfifo("target/pipe")
        self.assertEqual(self.play([in_background("reads"), *suites("writes")]), 0)
        self.assertRegex(self.printed, r"through the pipe\n\nreads +passed .*\nwrites +passed")

    def test_a_failure_in_the_background_fails_the_run(self) -> None:
        self.assertEqual(self.play([in_background("bad"), *suites("good")]), 1)
        self.assertRegex(self.printed, r"bad +FAILED")

    def test_no_suite_begins_after_a_failure_in_the_background(self) -> None:
        os.mkfifo("target/pipe")
        self.assertEqual(self.play([in_background("fails-with-pid"), *suites("awaits-pid", "good")]), 1)
        self.assertRegex(self.printed, r"fails-with-pid +FAILED .*\nawaits-pid +passed .*\ngood +not reached")

    def test_a_failure_ends_the_background_suite(self) -> None:
        self.assertEqual(self.play([in_background("endless"), *suites("bad")]), 1)
        self.assertRegex(self.printed, r"endless +cut short")

    def test_a_skip_fails_as_root_unless_it_is_allowed(self) -> None:
        self.assertEqual(self.play(suites("skips", "good")), 1)
        self.assertRegex(self.printed, r"skips +PARTLY SKIPPED .*\n    skipped: mounts: no loop device\ngood +passed")
        self.assertEqual(self.play(suites("skips"), is_root=False), 0)

        os.environ["ALLOW_SKIP"] = "1"
        self.assertEqual(self.play(suites("skips")), 0)
        self.assertIn("PARTLY SKIPPED", self.printed)

    def test_what_another_suite_runs_is_shown_and_fails_nothing(self) -> None:
        self.assertEqual(self.play([*suites("leaves"), Suite("other", Selection.ALL)]), 0)
        self.assertIn("not run, left to `make test-volumes`: vlans: no 8021q", self.printed)
        self.assertIn("Not run, left to `make test-all`: other", self.printed)

    def test_a_suite_that_needs_root_is_not_started_without(self) -> None:
        self.assertEqual(self.play([Suite("good", Selection.TEST, needs_root=True)], is_root=False), 0)
        self.assertEqual(self.ran, [])
        self.assertRegex(self.printed, r"good +SKIPPED\n.*it needs root")

    def test_ci_goes_on_where_the_short_run_ends_and_a_full_run_needs_no_sample(self) -> None:
        sample = Suite("other ONLY=hang", Selection.TEST, is_sample=True)
        table = [*suites("good"), sample, Suite("other", Selection.CI), Suite("leaves", Selection.ALL)]
        os.environ["FRESH"] = "1"

        for selection, expected in [
            (Selection.TEST, ["good", "other ONLY=hang"]),
            (Selection.CI, ["other"]),
            (Selection.ALL, ["good", "other", "leaves"]),
        ]:
            self.assertEqual(self.play(table, selection), 0)
            self.assertEqual(re.findall(r"^== make (.*)", self.printed, re.MULTILINE), expected)

    def test_ci_leaves_out_only_the_suites_that_would_end_too_late_and_says_so(self) -> None:
        table = [Suite("good", Selection.CI, minutes_in_ci=20), Suite("other", Selection.CI, minutes_in_ci=5)]

        for minutes, expected in [(30, ["good", "other"]), (10, ["other"]), (0, [])]:
            self.assertEqual(self.play(table, Selection.CI, end_within=60 * minutes), 0)
            self.assertEqual(self.ran, expected)
        self.assertRegex(self.printed, r"good +NO TIME LEFT\nother +NO TIME LEFT")

    def test_ci_keeps_the_time_that_a_background_suite_needs(self) -> None:
        os.mkfifo("target/pipe")
        table = [
            Suite("reads", Selection.CI, in_background=True, minutes_in_ci=20),
            Suite("good", Selection.CI, minutes_in_ci=20),
            Suite("writes", Selection.CI, minutes_in_ci=5),
        ]
        self.assertEqual(self.play(table, Selection.CI, end_within=60 * 30), 0)
        self.assertRegex(self.printed, r"reads +passed .*\ngood +NO TIME LEFT\nwrites +passed")

    def test_the_table_shows_how_ci_cuts_a_suite_down(self) -> None:
        self.play([Suite("good", Selection.CI, in_ci="ONLY=hang")], Selection.CI)
        self.assertRegex(self.printed, r"\ngood ONLY=hang +passed")

    def test_a_skip_that_ci_accepts_is_shown_there_and_fails_a_full_run(self) -> None:
        table = [Suite("skips", Selection.CI, may_skip_in_ci=True)]
        self.assertEqual(self.play(table, Selection.CI), 0)
        self.assertIn("PARTLY SKIPPED", self.printed)
        self.assertEqual(self.play(table, Selection.ALL), 1)

    def test_a_full_run_goes_on_after_a_failure_and_resumes_with_what_has_not_passed(self) -> None:
        table = suites("leaves", "bad", "skips", "good")
        self.assertEqual(self.play(table, Selection.ALL), 1)
        self.assertEqual(self.ran, ["leaves", "bad", "skips", "good"])

        Path("target/mended").touch()
        os.environ["ALLOW_SKIP"] = "1"
        self.assertEqual(self.play(table, Selection.ALL), 0)
        self.assertEqual(self.ran, ["bad", "skips"])
        self.assertRegex(self.printed, r"leaves +passed earlier .*\n    not run, left to")

    def test_a_full_run_counts_the_whole_suites_that_a_short_run_has_passed(self) -> None:
        table = [in_background("good"), Suite("other", Selection.CI, in_ci="ONLY=hang"), *suites("leaves")]
        self.play(table, Selection.TEST)
        self.play(table, Selection.CI)

        self.assertEqual(self.play(table, Selection.ALL), 0)
        self.assertEqual(self.ran, ["other"])

    def test_a_short_run_repeats_a_passed_suite_and_its_failure_undoes_the_pass(self) -> None:
        Path("target/mended").touch()
        self.assertEqual(self.play(suites("bad"), Selection.ALL), 0)

        Path("target/mended").unlink()
        self.assertEqual(self.play(suites("bad"), Selection.TEST), 1)
        self.assertEqual(self.play(suites("bad"), Selection.ALL), 1)

    def test_a_run_with_other_options_erases_no_pass(self) -> None:
        self.play(suites("good"), Selection.ALL)
        with mock.patch.dict(os.environ, ONLY="hang"):
            self.play(suites("good"), Selection.TEST)

        self.play(suites("good"), Selection.ALL)
        self.assertEqual(self.ran, [])

    def test_named_suites_run_first_and_earlier_passes_still_count(self) -> None:
        table = suites("leaves", "good", "other", "bad")
        self.play(suites("leaves"), Selection.ALL)

        os.environ["FIRST"] = "bad other"
        self.play(table, Selection.ALL)
        self.assertEqual(self.ran, ["bad", "other", "good"])

        os.environ["FIRST"] = "misspelt"
        with contextlib.redirect_stderr(io.StringIO()) as error:
            self.assertEqual(self.play(table, Selection.ALL), 2)
        self.assertIn("no suite misspelt", error.getvalue())

    def test_a_failed_build_or_an_interrupt_ends_a_full_run(self) -> None:
        # A script's background job begins with SIGINT ignored.
        inherited = signal.signal(signal.SIGINT, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGINT, inherited)

        for first in [Suite("bad", Selection.TEST, is_build=True), *suites("interrupted")]:
            self.assertEqual(self.play([first, *suites("good")], Selection.ALL), 1)
            self.assertRegex(self.printed, r"good +not reached")

    def test_a_pass_is_forgotten_with_another_tree_commit_or_option(self) -> None:
        def assert_runs_once() -> None:
            for expected in [["good"], []]:
                self.play(suites("good"), Selection.ALL)
                self.assertEqual(self.ran, expected)

        assert_runs_once()
        for change in ["echo a > new", "echo b > new", "echo >> Makefile", "git -c user.name=t -c user.email=t@example.org commit -qam next"]:
            subprocess.run(change, shell=True, check=True)
            assert_runs_once()

        os.environ["ONLY"] = "hang"
        assert_runs_once()

        os.environ["FRESH"] = "1"
        self.play(suites("good"), Selection.ALL)
        self.assertEqual(self.ran, ["good"])

    def test_one_suite_alone_is_judged_in_the_same_way(self) -> None:
        command = [sys.executable, "-B", str(HERE / "run.py"), "one", "alone", str(HERE / "skip"), "mounts", "no loop device"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertRegex(done.stdout, r"alone +PARTLY SKIPPED")
        self.assertEqual(done.returncode, 1 if os.geteuid() == 0 else 0)


class Help(unittest.TestCase):
    def setUp(self) -> None:
        self.help = subprocess.run(["make", "--silent", "help"], cwd=REPOSITORY, stdout=subprocess.PIPE, text=True, check=True).stdout

    def test_it_has_the_suites_of_the_table(self) -> None:
        in_help = set(re.findall(r"^  make ((?:test|lint)-\S+)", self.help, re.MULTILINE)) - {"test-all"}
        in_table = {suite.target for suite in SUITES if suite.target.startswith(("test-", "lint-"))}
        self.assertEqual(in_help, in_table)

    def test_a_full_run_has_the_whole_suite_of_each_sample(self) -> None:
        whole = {suite.name for suite in SUITES if suite.is_in(Selection.ALL)}
        self.assertLessEqual({suite.target for suite in SUITES if suite.is_sample}, whole)

    def test_each_suite_of_ci_says_how_long_it_takes(self) -> None:
        self.assertEqual([it.name for it in SUITES if it.is_in(Selection.CI) and not it.minutes_in_ci], [])

    def test_no_line_is_too_long(self) -> None:
        self.assertEqual([line for line in self.help.splitlines() if len(line) > WIDTH], [])


if __name__ == "__main__":
    unittest.main()
