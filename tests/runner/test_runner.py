"""Runs the real runner in a small repository whose suites are shell commands."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import labs
import report
import results
import suites
import tiers
import tools
from workspace import CHECKOUT

SUITES = """
first = { tier = "core", run = "false | cat; echo went on" }
second = { tier = "core", run = "echo second ran" }
beside = { background = true, run = "echo beside ran; false" }
long = { tier = "release", minutes = 90, run = "true", reads = ["README.md"] }
fragile = { tier = "deep", minutes = 2, run = "test ! -e broken" }

[short]
tier = "deep"
minutes = 1
tests = "all()"
run = 'echo "rounds: $BRAMBLE_SHORT_ROUNDS"'
options = ["rounds"]
defaults.BRAMBLE_SHORT_ROUNDS = 50
"""


class Runner(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.checkout = self.home / "a checkout"
        for directory in ("tests/runner", "tests/steps"):
            shutil.copytree(CHECKOUT / directory, self.checkout / directory)
        self.git("init")
        self.commit({"tests/suites.toml": SUITES, "tools.toml": "[runner]", results.FILE: "", "README.md": ""})

    def git(self, *arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *arguments], cwd=self.checkout, check=True, capture_output=True)

    def commit(self, files):
        for name, text in files.items():
            (self.checkout / name).write_text(text)
        self.git("add", "--all")
        self.git("commit", "--message", "change")

    def expect(self, status, line, **variables):
        command = [sys.executable, "-B", self.checkout / "tests/runner/main.py", *line.split()]
        variables |= {"PATH": os.environ["PATH"], "HOME": str(self.home)}
        finished = subprocess.run(command, env=variables, capture_output=True, text=True)
        self.assertEqual(finished.returncode, status, finished.stdout + finished.stderr)
        return finished.stdout + finished.stderr

    def test_a_failed_step_ends_the_run(self):
        output = self.expect(1, "")
        self.assertIn("== first failed", output)
        self.assertNotIn("went on", output)
        self.assertNotIn("second ran", output)

    def test_a_failure_in_the_background_fails_the_run(self):
        self.assertRegex(self.expect(1, "beside second"), r"(?s)second ran.*beside ran.*== beside failed")

    def test_a_release_needs_every_module_to_have_passed_on_its_code(self):
        self.assertIn("has never run", self.expect(1, "results"))
        self.expect(0, "deep release-tier")
        self.commit({"NOTES.md": "text", "README.md": "result = 1.5\n"})
        self.expect(0, "results")
        self.commit({"README.md": "text"})
        self.assertIn("2 of 3", self.expect(1, "results"))
        self.commit({"broken": ""})
        self.assertIn("0 of 3", self.expect(1, "results"))
        self.expect(1, "deep release-tier")
        self.assertRegex(self.expect(1, "results"), r"(?s)fragile +deep +failed.*2 of 3")

    def test_a_module_that_cannot_run_records_why_and_does_not_pass(self):
        suites = SUITES.replace("test ! -e broken", "unavailable 'the kernel has no VLANs'; echo went on")
        self.commit({"tests/suites.toml": suites})
        self.assertNotIn("went on", self.expect(1, "deep release-tier"))
        self.assertIn("unavailable: the kernel has no VLANs\n", (self.checkout / results.FILE).read_text())
        self.assertRegex(
            self.expect(1, "results"), r"(?s)fragile +deep +unavailable .*\(the kernel has no VLANs\).*2 of 3"
        )

    def test_a_partial_run_is_not_recorded(self):
        self.assertIn("rounds: 1\n", self.expect(0, "short --rounds 1"))
        self.assertIn("rounds: 2\n", self.expect(0, "short", BRAMBLE_SHORT_ROUNDS="2"))
        self.assertIn("no test of `short` matches", self.expect(2, "short --only nothing"))
        (self.checkout / "uncommitted.rs").touch()
        self.assertIn("rounds: 50\n", self.expect(0, "short"))
        self.assertNotIn("rounds:", self.expect(2, "stale"))
        self.assertEqual(results.read(self.checkout), {})

    def test_stale_runs_the_most_outdated_modules_that_fit(self):
        self.expect(0, "short")
        self.commit({"code.rs": ""})
        output = self.expect(0, "stale --minutes 5")
        self.assertIn("all suites passed: fragile short\n", output)
        self.assertIn("did not fit: long", output)
        self.assertIn("no suite was run", self.expect(0, "stale --minutes 5"))

    def test_invalid_input_is_refused_before_anything_runs(self):
        for line in ("second shrot", "second short --rounds", "second --rounds 1", "stale --minutes soon"):
            self.assertNotIn("second ran", self.expect(2, line))
        self.commit({results.FILE: "<<<<<<< HEAD\n"})
        self.assertIn("results.txt:1", self.expect(2, "short"))

    def test_a_mistake_in_a_table_is_named(self):
        mistakes = {"reads = [1]": "list[str]", "reads = ['gone.md']": "gone.md", "background = true": "background"}
        for line, message in mistakes.items():
            (self.checkout / "tests/suites.toml").write_text(SUITES + line)
            self.assertIn(message, self.expect(2, "second"))


class Checks(unittest.TestCase):
    def test_each_test_needs_one_tier_and_a_suite(self):
        members = {"core": {"good", "twice"}, "deep": {"twice", "unselected"}}
        selected = {"core": {"good", "twice"}, "deep": {"twice"}}
        found = tiers.problems({"good", "plain", "twice", "unselected"}, members, selected)
        expected = ["plain is in no tier", "twice is in several tiers", "unselected never runs"]
        self.assertEqual([problem.split(":")[0] for problem in found], expected)

    def test_all_tools_exist_and_core_needs_none_for_arm64(self):
        for suite in suites.load().values():
            names = {tool.name for tool in tools.resolve(suite.tools)}
            if suite.tier == "core":
                self.assertFalse(names & {"arm64-compiler", "board", "chromium"}, suite.name)

    def test_a_wrong_example_and_a_broken_link_fail_the_documentation(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        example = "//! ```\n//! assert!({});\n//! ```"
        cases = {example.format("true"): True, example.format("false"): False, "//! [`missing`]": False}
        Path(directory, "Cargo.toml").write_text('package.name = "sample"\nlib.path = "lib.rs"')
        command = ["cargo", "test", "--doc", "--offline"]
        variables = os.environ | {"CARGO_TARGET_DIR": directory, "RUSTDOC": str(CHECKOUT / "tests/document")}
        for source, is_valid in ({"//! This has no example.": True} | cases).items():
            Path(directory, "lib.rs").write_text(source)
            for state in ("changed", "unchanged"):
                finished = subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True)
                self.assertEqual(finished.returncode == 0, is_valid, f"{state}: {source}{finished.stderr}")
                self.assertEqual("running 1 test" in finished.stdout, "assert!" in source, f"{state}: {source}")


class Labs(unittest.TestCase):
    def test_only_the_lab_of_an_ended_test_is_abandoned(self):
        with subprocess.Popen(["true"]) as ended:
            name = f"bramble-fleet-{ended.pid}-0"
        with tempfile.TemporaryDirectory() as parent:
            for directory in (name, f"bramble-fleet-{os.getpid()}-0", "bramble-lab"):
                Path(parent, directory).mkdir()
            self.assertEqual(labs.abandoned(Path(parent)), [Path(parent, name)])


class Reports(unittest.TestCase):
    def test_a_failure_keeps_its_panic_message(self):
        output = "a long log\nthread 'lost' panicked at model.rs:7:\nwrong data\nnote: run with a backtrace"
        case = f'<testcase classname="lab" name="lost" time="1"><failure/><system-err>{output}</system-err></testcase>'
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "junit.xml").write_text(case)
            self.assertEqual([test.reason for test in report.read_tests(Path(directory))], ["model.rs:7: wrong data"])
