"""Runs suites, and records their results."""

import datetime
import os

import labs
import results
import tools
import workspace
from job import Job
from report import Report, Stopwatch
from suites import Request, Suite
from workspace import CACHE, CHECKOUT, HOST_TARGET, RunnerError

# These only choose mirrors, inputs and output. Any other variable may shorten a module or change what it tests.
NEUTRAL_VARIABLES = {
    "BRAMBLE_BUILDKIT_DAEMON",
    "BRAMBLE_BUILDKIT_FRONTEND",
    "BRAMBLE_DEBIAN_MIRROR",
    "BRAMBLE_DEBIAN_SNAPSHOT",
    "BRAMBLE_HOUSEHOLD_PROGRAMS_STORES",
    "BRAMBLE_REAL_APPS_STORES",
    "BRAMBLE_STORE_SURVEY_STORES",
    "NEXTEST_STATUS_LEVEL",
}


class Execution:
    def __init__(self, modules: list[Suite]) -> None:
        workspace.lock()
        tools.install(["runner"])
        self.modules = modules
        self.workspace = workspace.prepare()
        self.workspace.target.mkdir(parents=True, exist_ok=True)
        labs.remove_abandoned(self.workspace.target / "bramble")
        # A module that cannot run on this machine writes the reason here.
        self.obstacle = self.workspace.target / "obstacle.txt"
        self.report = Report()
        self.jobs: list[Job] = []

    def install(self, suites: list[Suite]) -> None:
        stopwatch = Stopwatch()
        tools.install([name for suite in suites for name in suite.tools])
        self.report.suites.append(stopwatch.read("set-up", has_passed=True))

    def run_all(self, requests: list[Request]) -> None:
        """Failed tests do not hold back later suites, but a failed lint or build ends the run."""
        suites = [suite for request in requests for suite in request.suites]
        self.install(suites)
        background = []
        for request in requests:
            tests_before = len(self.report.tests)
            for suite in request.suites:
                count = len(self.report.tests)
                if suite.background and suite is not suites[-1] and not request.only:
                    print(f"\n== {suite.name} continues in the background")
                    background.append(self.start(suite, request, is_background=True))
                elif not self.run(suite, request) and len(self.report.tests) == count and not suite.is_module:
                    return
            if request.only and len(self.report.tests) == tests_before:
                raise RunnerError(f"no test of `{request.name}` matches `{request.only}`")
        for job in background:
            print(f"\n== {job.name}")
            job.finish(self.report)

    def run(self, suite: Suite, request: Request) -> bool:
        print(f"\n== {suite.name}")
        commit = self.commit_to_record(suite, request) if suite.is_module else None
        self.obstacle.unlink(missing_ok=True)
        timing = self.start(suite, request, is_background=False).finish(self.report)
        if commit and commit == results.tested_commit(self.workspace.source, suite):
            outcome = "passed" if timing.has_passed else "failed"
            if self.obstacle.exists():
                outcome = "unavailable: " + " ".join(self.obstacle.read_text().split())
            result = results.Result(commit, datetime.date.today().isoformat(), round(timing.seconds), outcome)
            results.record(CHECKOUT, self.modules, {suite.name: result})
            print(f"recorded the result in {results.FILE}")
        return timing.has_passed

    def start(self, suite: Suite, request: Request, *, is_background: bool) -> Job:
        variables = tools.environment(suite.tools) | request.variables
        variables |= {name: variables.get(name) or str(value) for name, value in suite.defaults.items()}
        variables |= {
            "CARGO_TARGET_DIR": str(self.workspace.target),
            # Otherwise RUST_BACKTRACE makes every error capture a backtrace, which is slow.
            "RUST_LIB_BACKTRACE": "0",
            "SUITE_CACHE": str(CACHE),
            "SUITE_OBSTACLE": str(self.obstacle),
            "SUITE_ONLY": request.name_filter(),
            "SUITE_TARGET": HOST_TARGET,
            "SUITE_TESTS": suite.tests,
            "SUITE_TIER": suite.tier,
        }
        self.jobs.append(Job(suite, self.workspace.source, variables, is_background=is_background))
        return self.jobs[-1]

    def commit_to_record(self, suite: Suite, request: Request) -> str | None:
        variables = {name for name in [*os.environ, *request.variables] if name.startswith(("BRAMBLE_", "NEXTEST_"))}
        changes = sorted(variables - NEUTRAL_VARIABLES) + (["--only"] if request.only else [])
        commit = None if changes else results.tested_commit(self.workspace.source, suite)
        if commit is None:
            cause = ", ".join(changes) or "the uncommitted files that `git status` lists"
            print(f"the result will not be recorded, because of {cause}")
        return commit

    def close(self) -> None:
        for job in self.jobs:
            job.close()
        labs.remove_abandoned(self.workspace.target / "bramble")
        times = self.workspace.target / "test-times.tsv"
        self.report.save_times(times)
        self.report.show(times)
