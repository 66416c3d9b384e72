"""Runs the checks of all pages in one browser, on a new cluster whose second and third node wait for approval."""

import time

from checks import connection, nodes, overview, services, settings, sign_in, stacks, storage
from harness import launch

with launch() as first:
    sign_in.first_visit(first)
    overview.first_run(first)
    first.page.close()
    for module in [overview, stacks, services, nodes, storage, settings, sign_in, connection]:
        started = time.monotonic()
        with first.tab() as ui:
            module.run(ui)
        print(f"{module.__name__}: {time.monotonic() - started:.0f} s", flush=True)
