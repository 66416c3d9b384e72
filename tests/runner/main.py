"""Usage:
  tests/run                               Run the core tier
  tests/run NAME [--OPTION VALUE]... ...  Run tiers or suites in the given order; --only REGEX selects tests by name
  tests/run stale [--minutes 30]          Run the most outdated deep and release modules that fit into that time
  tests/run results                       Show their latest results, and fail if one is outdated or has failed

docs/testing.md describes the suites and their options.
"""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
import textwrap
import time

import results
import suites
from execution import Execution
from report import Timing
from suites import Request, Suite
from workspace import CHECKOUT, RunnerError

DEFAULT_STALE_MINUTES = 30


def show_help(table: dict[str, Suite]) -> None:
    print(__doc__)
    for label, tier in {**suites.TIER_ARGUMENTS, "in no tier": ""}.items():
        names = " ".join(name for name, suite in table.items() if suite.tier == tier)
        print(textwrap.fill(f"{label + ':':<14}{names}", 118, subsequent_indent=" " * 14, break_on_hyphens=False))


def show_results(modules: list[Suite]) -> bool:
    results.require_history(CHECKOUT)
    statuses = results.statuses(CHECKOUT, modules)
    for status in statuses:
        print(f"{status.suite.name:<24} {status.suite.tier:<8} {status.describe()}")
    good = sum(status.has_passed and not status.age for status in statuses)
    print(f"\n{good} of {len(statuses)} modules have passed on the code of the last commit")
    return good == len(statuses)


def stale_minutes(arguments: list[str]) -> int:
    match [part for argument in arguments for part in argument.split("=")]:
        case []:
            return DEFAULT_STALE_MINUTES
        case ["--minutes", value] | [value] if value.isdecimal() and int(value) > 0:
            return int(value)
    raise RunnerError(f"invalid arguments `{' '.join(arguments)}`: expected `stale --minutes N`, with N at least 1")


def run_stale(execution: Execution, minutes: int) -> None:
    """Starts each outdated module that is expected to finish in time. A running module is never cut off."""
    results.require_history(execution.workspace.source)
    deadline = time.monotonic() + minutes * 60
    too_long = []
    for status in results.statuses(execution.workspace.source, execution.modules):
        if not status.age:
            continue
        name = status.suite.name
        if status.expected_seconds > round(deadline - time.monotonic()):
            too_long.append(f"{name} ({status.expected_seconds / 60:.1f} min)")
            continue
        request = Request(name, [status.suite])
        if not execution.commit_to_record(status.suite, request):
            raise RunnerError(f"`stale` runs only what it can record: run `tests/run {name}` to test it anyway")
        try:
            execution.run_all([request])
        except (RunnerError, subprocess.CalledProcessError) as error:
            print(f"failed to set up {name}: {error}", file=sys.stderr)
            execution.report.suites.append(Timing(name, 0, has_passed=False))
    if too_long:
        print("\nThese outdated modules did not fit:", ", ".join(too_long))


def main(arguments: list[str]) -> bool:
    table = suites.load()
    modules = [suite for suite in table.values() if suite.is_module]
    if {"--help", "-h"} & set(arguments):
        show_help(table)
        return True
    if arguments == ["results"]:
        return show_results(modules)
    minutes = stale_minutes(arguments[1:]) if arguments[:1] == ["stale"] else 0
    requests = [] if minutes else suites.parse(arguments, table)
    # A damaged file must not be noticed only after a module has run for an hour.
    results.read(CHECKOUT)
    if os.geteuid() != 0:
        sys.exit("tests/run needs root to create network namespaces and containers: run it with sudo")
    with contextlib.closing(Execution(modules)) as execution:
        if minutes:
            run_stale(execution, minutes)
        else:
            execution.run_all(requests)
    statuses = results.statuses(CHECKOUT, modules)
    if due := sum(not status.has_passed or status.age > 0 for status in statuses):
        print(f"\n{due} of {len(modules)} deep and release modules are outdated or failed: see `tests/run results`")
    ran = [suite for suite in execution.report.suites if suite.name in table]
    failed = [suite.name for suite in ran if not suite.has_passed]
    if failed:
        print("\n==", *failed, "failed")
    else:
        print("\n== all suites passed:" if ran else "\n== no suite was run", *(suite.name for suite in ran))
    return not failed


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    try:
        sys.exit(0 if main(sys.argv[1:]) else 1)
    except RunnerError as error:
        print(error, file=sys.stderr)
        sys.exit(2)
    except subprocess.CalledProcessError as error:
        sys.exit(f"`{shlex.join(map(str, error.cmd))}` failed with status {error.returncode}")
    except OSError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        print("\n== interrupted", file=sys.stderr)
        sys.exit(130)
