"""The times and outcomes of a run's suites and tests."""

import os
import re
import time
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

SLOWEST_SHOWN = 12
REASON_CHARACTERS = 1000


@dataclass(frozen=True)
class Timing:
    name: str
    seconds: float
    has_passed: bool
    cpu_seconds: float = 0
    reason: str = ""


class Stopwatch:
    def __init__(self) -> None:
        self.started = time.monotonic()
        self.cpu_before = cpu_seconds()

    def read(self, name: str, *, has_passed: bool) -> Timing:
        return Timing(name, time.monotonic() - self.started, has_passed, cpu_seconds() - self.cpu_before)


def cpu_seconds() -> float:
    """The whole machine's CPU time, because virtual nodes are not children of the runner."""
    user, nice, system, _, _, hard_irq, soft_irq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + hard_irq + soft_irq) / os.sysconf("SC_CLK_TCK")


def minutes(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"


def read_tests(directory: Path) -> list[Timing]:
    """The tests in a directory of JUnit reports."""
    tests = []
    for path in directory.glob("*.xml"):
        for case in ElementTree.parse(path).iter("testcase"):
            has_passed = case.find("failure") is None and case.find("error") is None
            name = f"{case.attrib['classname']} {case.attrib['name']}"
            reason = "" if has_passed else panic_message("\n".join(case.itertext()))
            tests.append(Timing(name, float(case.attrib["time"]), has_passed, reason=reason))
    return tests


def panic_message(output: str) -> str:
    """The first panic in a test's output, which the logs of its nodes would otherwise bury."""
    found = re.search(r"panicked at (.*?)(?:\nnote: run with|\nstack backtrace|\Z)", output, re.DOTALL)
    return " ".join(found[1].split())[:REASON_CHARACTERS] if found else ""


@dataclass
class Report:
    suites: list[Timing] = field(default_factory=list)
    tests: list[Timing] = field(default_factory=list)

    def save_times(self, path: Path) -> None:
        """Updates the file with every test's latest duration, the slowest first."""
        lines = path.read_text().splitlines() if path.exists() else []
        times = {line.split("\t")[1]: float(line.split("\t")[0]) for line in lines}
        times |= {test.name: test.seconds for test in self.tests}
        names = sorted(times, key=lambda name: -times[name])
        temporary = path.with_suffix(".new")
        temporary.write_text("".join(f"{times[name]:.2f}\t{name}\n" for name in names))
        temporary.replace(path)

    def show(self, times: Path) -> None:
        total = Timing(
            name="total",
            seconds=sum(suite.seconds for suite in self.suites),
            has_passed=True,
            cpu_seconds=sum(suite.cpu_seconds for suite in self.suites),
        )
        print(f"\n== time\n{'suite':<24}{'time':>7}{'CPU time':>10}")
        for suite in [*self.suites, total]:
            outcome = "" if suite.has_passed else "  failed"
            print(f"{suite.name:<24}{minutes(suite.seconds):>7}{minutes(suite.cpu_seconds):>10}{outcome}")
        if not self.tests:
            return
        print(f"\n== slowest tests (all are in {times})")
        for test in sorted(self.tests, key=lambda test: -test.seconds)[:SLOWEST_SHOWN]:
            print(f"{test.seconds:8.1f} s {test.name}")
        failed = [test for test in self.tests if not test.has_passed]
        print(f"\n{len(self.tests) - len(failed)} passed, {len(failed)} failed")
        for test in failed:
            print("  failed:", test.name)
            if test.reason:
                print("   ", test.reason)
