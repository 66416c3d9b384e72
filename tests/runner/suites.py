"""Reads tests/suites.toml, and selects suites by the command line."""

import difflib
import re
from dataclasses import dataclass, field

import tables
from workspace import CHECKOUT, RunnerError

TIERS = ("core", "wide", "board", "deep", "release")
# The tiers by their names on the command line, where `release` is the suite that builds a release.
TIER_ARGUMENTS = {"release-tier" if tier == "release" else tier: tier for tier in TIERS}


@dataclass(frozen=True)
class Suite:
    """An entry of tests/suites.toml, which describes the fields."""

    name: str
    run: str
    tier: str = ""
    tests: str = ""
    tools: list[str] = field(default_factory=list)
    options: list[str] = field(default_factory=list)
    defaults: dict[str, int] = field(default_factory=dict)
    minutes: int = 0
    reads: list[str] = field(default_factory=list)
    background: bool = False

    @property
    def is_module(self) -> bool:
        """Whether the suite's latest result is kept, because CI does not run it."""
        return self.tier in ("deep", "release")


@dataclass
class Request:
    """A suite or a tier on the command line, with its options."""

    name: str
    suites: list[Suite]
    only: str = ""
    variables: dict[str, str] = field(default_factory=dict)

    def set_option(self, option: str, value: str) -> None:
        known = list(self.suites[0].options) if self.name not in TIER_ARGUMENTS else []
        if any(suite.tests for suite in self.suites):
            known.append("only")
        if option not in known:
            choices = ", ".join(f"--{name}" for name in known) or "no options"
            raise RunnerError(f"invalid option `--{option}`: `{self.name}` takes {choices}")
        if not value or value.startswith("--"):
            raise RunnerError(f"--{option} needs a value")
        if option == "only":
            self.only = value
            self.suites = [suite for suite in self.suites if suite.tests]
        else:
            self.variables[f"BRAMBLE_{self.name}_{option}".upper().replace("-", "_")] = value

    def name_filter(self) -> str:
        """The filterset for `--only`, in which `$` also matches before the tier that ends a test's name."""
        if not self.only:
            return ""
        pattern = self.only.replace("$", f"(::({'|'.join(TIERS)}))?$")
        return "test(/" + re.sub(r"\\?/", r"\\/", pattern) + "/)"


def load() -> dict[str, Suite]:
    suites = tables.load("tests/suites.toml", Suite)
    for name, suite in suites.items():
        invalid = f"invalid entry `{name}` in tests/suites.toml"
        if suite.tier and suite.tier not in TIERS:
            raise RunnerError(f"{invalid}: its tier must be one of {', '.join(TIERS)}")
        if suite.is_module and not suite.minutes:
            raise RunnerError(f"{invalid}: it needs an estimate in `minutes`")
        if suite.background and suite.is_module:
            raise RunnerError(f"{invalid}: a module cannot run in the background")
        if missing := [path for path in suite.reads if not (CHECKOUT / path).exists()]:
            raise RunnerError(f"{invalid}: `reads` names {missing[0]}, which does not exist")
    return suites


def parse(arguments: list[str], suites: dict[str, Suite]) -> list[Request]:
    if not arguments or arguments[0].startswith("--"):
        arguments = ["core", *arguments]
    requests: list[Request] = []
    words = iter(arguments)
    for word in words:
        if word.startswith("--"):
            option, separator, value = word[2:].partition("=")
            requests[-1].set_option(option, value if separator else next(words, ""))
        elif word in TIER_ARGUMENTS:
            members = [suite for suite in suites.values() if suite.tier == TIER_ARGUMENTS[word]]
            requests.append(Request(word, members))
        elif word in suites:
            requests.append(Request(word, [suites[word]]))
        elif word in ("results", "stale"):
            raise RunnerError(f"`{word}` cannot be combined with suites: see `tests/run --help`")
        else:
            similar = difflib.get_close_matches(word, [*TIER_ARGUMENTS, *suites], n=1)
            advice = f"did you mean `{similar[0]}`?" if similar else "see `tests/run --help`"
            raise RunnerError(f"unknown suite `{word}`: {advice}")
    return requests
