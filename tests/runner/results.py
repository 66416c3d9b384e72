"""The latest result of each deep and release module, in tests/results.txt."""

import math
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from suites import Suite
from workspace import RunnerError

FILE = "tests/results.txt"
HEADER = """\
# The latest complete run of each deep and release module. tests/run writes this file; see docs/testing.md.
# module                 commit        date        seconds  outcome
"""
ROW = re.compile(r"(\S+)\s+(?:([0-9a-f]{7,40})\s+(\S+)\s+(\d+)\s+(passed|failed|unavailable: .+)|-\s+-\s+-\s+never)")
# A change to these affects only the modules that name the file in `reads`.
WITHOUT_EFFECT = (FILE, "*.md", "hardware/*.png", "hardware/*.svg", "docs/", "tests/benchmarks.toml")
# Publishing the figures of `bench` must not outdate it, whereas a changed limit does.
RECORDED_FIGURE = "^result = "


@dataclass(frozen=True)
class Result:
    commit: str
    date: str
    seconds: int
    outcome: str


@dataclass(frozen=True)
class Status:
    suite: Suite
    result: Result | None
    # The commits since the result: 0 if none affects the module, and infinite if the number is unknown.
    age: float

    @property
    def has_passed(self) -> bool:
        return self.result is not None and self.result.outcome == "passed"

    @property
    def expected_seconds(self) -> int:
        # A failed run may have ended early.
        return self.result.seconds if self.result and self.has_passed else self.suite.minutes * 60

    def describe(self) -> str:
        if self.result is None:
            return "has never run"
        outcome, _, reason = self.result.outcome.partition(": ")
        text = f"{outcome} on {self.result.date} at {self.result.commit}" + (f" ({reason})" if reason else "")
        if math.isinf(self.age):
            return f"{text}, which is not in this clone (try `git fetch --unshallow`)"
        return f"{text}, {self.age} commit{'s' if self.age > 1 else ''} ago: outdated" if self.age else text


def git(checkout: Path, *arguments: str) -> str | None:
    """The output of a Git command, or None if it fails. It does not write the index, which may not belong to root."""
    command = ["git", "--no-optional-locks", *arguments]
    finished = subprocess.run(command, cwd=checkout, capture_output=True, text=True, check=False)
    return finished.stdout.strip() if finished.returncode == 0 else None


def require_history(checkout: Path) -> None:
    finished = subprocess.run(["git", "rev-parse", "HEAD"], cwd=checkout, capture_output=True, text=True, check=False)
    if finished.returncode != 0:
        raise RunnerError(f"results refer to commits, but Git cannot read this checkout: {finished.stderr.strip()}")


def is_unchanged(checkout: Path, suite: Suite, *command: str, document_command: tuple[str, ...] = ()) -> bool:
    """Whether a Git command succeeds and lists no file that can affect the module.

    `document_command` takes its place for the documents that the module reads.
    """
    if git(checkout, *command, "--", *(f":!{pattern}" for pattern in WITHOUT_EFFECT)) != "":
        return False
    return not suite.reads or git(checkout, *(document_command or command), "--", *suite.reads) == ""


def tested_commit(checkout: Path, suite: Suite) -> str | None:
    """The commit that a run of the module would test, or None if there are uncommitted changes."""
    is_clean = is_unchanged(checkout, suite, "status", "--porcelain", "--untracked-files=normal")
    return git(checkout, "rev-parse", "--short=12", "HEAD") if is_clean else None


def read(checkout: Path) -> dict[str, Result | None]:
    results: dict[str, Result | None] = {}
    for number, line in enumerate((checkout / FILE).read_text("utf-8-sig", "replace").splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        row = ROW.fullmatch(line.strip())
        if row is None:
            raise RunnerError(f"{FILE}:{number}: expected a module, commit, date, seconds and an outcome")
        if row[1] in results:
            raise RunnerError(f"{FILE}:{number}: `{row[1]}` has a second row: keep the later result")
        results[row[1]] = Result(row[2], row[3], int(row[4]), row[5]) if row[2] else None
    return results


def record(checkout: Path, modules: list[Suite], new: dict[str, Result]) -> None:
    results = read(checkout) | new
    text = HEADER
    for name in sorted(module.name for module in modules):
        result = results.get(name)
        cells = [result.commit, result.date, result.seconds, result.outcome] if result else ["-", "-", "-", "never"]
        text += "{:<24} {:<13} {:<10} {:>8}  {}\n".format(name, *cells)
    (checkout / FILE).write_text(text)


def age(checkout: Path, suite: Suite, result: Result | None) -> float:
    if result is None:
        return math.inf
    patch = ("diff", f"--ignore-matching-lines={RECORDED_FIGURE}", result.commit, "HEAD")
    if is_unchanged(checkout, suite, "diff", "--name-only", result.commit, "HEAD", document_command=patch):
        return 0
    count = git(checkout, "rev-list", "--count", f"{result.commit}...HEAD")
    return int(count) if count else math.inf


def statuses(checkout: Path, modules: list[Suite]) -> list[Status]:
    """The most outdated module comes first, and among equals the shortest."""
    results = read(checkout)
    found = []
    for module in modules:
        result = results.get(module.name)
        found.append(Status(module, result, age(checkout, module, result)))
    return sorted(found, key=lambda status: (-status.age, status.expected_seconds))
