"""Fails unless every test is in exactly one tier, and a suite of that tier selects it.

The arguments are options for `cargo nextest list`.
"""

import json
import subprocess
import sys

import suites


def list_tests(*options: str) -> set[str]:
    command = ["cargo", "nextest", "list", "--message-format", "json", *sys.argv[1:], *options]
    listing = subprocess.run(command, capture_output=True, text=True, check=False)
    if listing.returncode != 0:
        sys.exit(listing.stderr)
    return {
        f"{binary} {name}"
        for binary, suite in json.loads(listing.stdout)["rust-suites"].items()
        for name, case in suite["testcases"].items()
        if case["filter-match"]["status"] == "matches"
    }


def problems(tests: set[str], members: dict[str, set[str]], selected: dict[str, set[str]]) -> list[str]:
    found = []
    for test in sorted(tests):
        tiers = [tier for tier in members if test in members[tier]]
        if not tiers:
            found.append(f"{test} is in no tier: replace #[test] with a tier, such as #[tier::wide]")
        elif len(tiers) > 1:
            found.append(f"{test} is in several tiers: {', '.join(tiers)}")
        elif test not in selected[tiers[0]]:
            found.append(f"{test} never runs: select it in a {tiers[0]} suite of tests/suites.toml")
    return found


def main() -> None:
    members = {}
    selected = {}
    table = suites.load()
    for tier in suites.TIERS:
        filters = [f"--filterset={suite.tests}" for suite in table.values() if suite.tier == tier and suite.tests]
        members[tier] = list_tests("--profile", tier)
        selected[tier] = list_tests("--profile", tier, *filters) if filters else set()
        print(f"{tier}: {len(members[tier])} tests")
    if found := problems(list_tests("--run-ignored", "all"), members, selected):
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
