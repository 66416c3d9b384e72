"""The process of a running suite."""

import contextlib
import os
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from report import Report, Stopwatch, Timing, read_tests
from suites import Suite

STOP_SECONDS = 15
PRELUDE = 'set -euo pipefail; shopt -s inherit_errexit; for steps in tests/steps/*.sh; do source "$steps"; done\n'


class Job:
    def __init__(self, suite: Suite, source: Path, variables: dict[str, str], *, is_background: bool) -> None:
        """A background job has the lowest priority, and its output is held back until `finish`."""
        self.name = suite.name
        self.reports = tempfile.TemporaryDirectory()
        self.output = tempfile.TemporaryFile() if is_background else None
        self.process = subprocess.Popen(
            ["nice", "-n", "19" if is_background else "0", "bash", "-c", PRELUDE + suite.run, suite.name],
            cwd=source,
            env=variables | {"SUITE_REPORTS": self.reports.name},
            stdin=subprocess.DEVNULL,
            stdout=self.output,
            stderr=self.output,
            process_group=0,
        )

    def finish(self, report: Report) -> Timing:
        """Waits for the suite, and reports its tests and the time of that wait."""
        stopwatch = Stopwatch()
        timing = stopwatch.read(self.name, has_passed=self.process.wait() == 0)
        if self.output:
            self.output.seek(0)
            print(self.output.read().decode(errors="replace"), end="")
        report.suites.append(timing)
        report.tests += read_tests(Path(self.reports.name))
        return timing

    def close(self) -> None:
        """Ends the suite and its children, if it is still running."""
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGTERM)
                self.process.wait()
                # nextest outlives the shell while it ends its tests.
                deadline = time.monotonic() + STOP_SECONDS
                while time.monotonic() < deadline:
                    os.killpg(self.process.pid, 0)
                    time.sleep(0.1)
        self.reports.cleanup()
