"""Keeps the Node-RED example open in Chromium while a node loses power, and again when it returns."""

import os
import subprocess

from harness import PICTURES, TIMEOUT_SECONDS, launch
from playwright.sync_api import expect


def lab(action, node):
    subprocess.run([os.environ["BRAMBLE_BINARY"], "lab", action, str(node), "--dir", os.environ["LAB"]], check=True)


lost = int(os.environ["LOST"])
with launch(trust=False) as ui:
    expect.set_options(timeout=2 * TIMEOUT_SECONDS * 1000)
    page = ui.page
    page.goto(f"http://10.67.0.{lost % 3 + 1}:1880/bramble")
    row = page.locator("body:not(.stale) #nodes tr", has_text=f"board{lost}")
    expect(row).to_contain_text("ready")
    expect(row).to_contain_text("%")
    expect(page.locator("#summary")).to_have_text("No problems")
    lab("kill", lost)
    expect(row).to_contain_text("down")
    expect(page.locator("#summary")).to_contain_text(f"board{lost}")
    expect(page.locator("#events tr").filter(has_text="node down").first).to_contain_text(f"board{lost}")
    page.screenshot(path=PICTURES / "node-red.png")
    lab("start", lost)
    expect(row).to_contain_text("ready")
