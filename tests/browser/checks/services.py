"""The service page: status, charts, actions, configuration, logs and the terminal."""

import json
import re
from pathlib import Path

from harness import DESKTOP, MARKUP, PHONE, Dashboard, expect
from playwright.sync_api import Locator

TICKS = 'echo "$$GREETING"; while :; do busybox printf "\\033[31mtick\\033[0m (a+b)\\n"; busybox sleep 1; done'
BUSYBOX = {"image": "busybox", "stop_signal": "SIGKILL"}
STACK = {
    "services": {
        "web": {
            **BUSYBOX,
            "command": ["busybox", "sh", "-c", TICKS],
            "environment": {"GREETING": MARKUP, "PASSWORD": "open=sesame"},
            "healthcheck": {"test": ["CMD", "busybox", "echo", MARKUP], "interval": "3s", "start_interval": "200ms"},
            "deploy": {"replicas": 2, "labels": {"note": MARKUP}, "update_config": {"parallelism": 0}},
        },
        "db": {
            **BUSYBOX,
            "command": ["busybox", "sh", "-c", "busybox seq 6000; exec busybox httpd -f"],
            "tty": True,
            "ports": ["8471:80"],
            "volumes": ["data:/data"],
        },
        "crash": {
            **BUSYBOX,
            "command": ["busybox", "sh", "-c", "exit 3"],
            "deploy": {"restart_policy": {"max_attempts": 1, "delay": "100ms"}},
        },
    },
    "volumes": {"data": {}},
}


def run(ui: Dashboard) -> None:
    ui.deploy("svc", json.dumps(STACK), wait=False)
    for step in [exits, data, actions, configuration, logs, long_log, terminals, phone_keys, charts]:
        step(ui)
    ui.remove("svc")


def click(ui: Dashboard, name: str) -> None:
    ui.page.get_by_role("button", name=name, exact=True).first.click()


def download(ui: Dashboard) -> list[str]:
    with ui.page.expect_download() as event:
        click(ui, "Download")
    return Path(event.value.path()).read_text().splitlines()


def exits(ui: Dashboard) -> None:
    ui.open("#/services/svc_crash")
    expect(ui.page.get_by_role("table", name="Exits").get_by_text("Exit code 3", exact=True)).to_have_count(2)
    ui.check("service-failed")
    ui.page.get_by_role("link", name="View output").click()
    expect(ui.page.get_by_text("No log output yet.")).to_be_visible()
    ui.menu("Actions for svc_crash", "Remove")
    ui.confirm("Remove service")
    expect(ui.page).to_have_url(re.compile("#/stacks$"))
    ui.open("#/services/svc_crash")
    expect(ui.page.get_by_text("Service not found")).to_be_visible()


def data(ui: Dashboard) -> None:
    ui.open("#/services/svc_db")
    expect(ui.page.get_by_text("1 of 1", exact=True)).to_be_visible()
    click(ui, "Scale")
    for replicas, message in [("-1", "Enter a whole number"), ("2", "svc_db keeps data in svc_data")]:
        ui.dialog.get_by_label("Replicas", exact=True).fill(replicas)
        expect(ui.dialog).to_contain_text(message)
        expect(ui.dialog.get_by_role("button", name="Scale")).to_be_disabled()
    ui.confirm("Cancel")
    ui.open("#/services/svc_db/configuration")
    expect(ui.page.get_by_role("link", name="svc_data")).to_be_visible()
    expect(ui.page.get_by_text("8471 → 80/tcp")).to_be_visible()
    click(ui, "Trace")
    expect(ui.dialog.get_by_text("Passed").first).to_be_visible()
    ui.check("service-trace")
    ui.confirm("Close dialog")
    ui.menu("Actions for svc_db", "Update image")
    ui.dialog.get_by_label("Image").fill("busybox:newer")
    ui.confirm("Update")
    expect(ui.page.get_by_text("busybox:newer", exact=True)).to_be_visible()
    ui.menu("Actions for svc_db", "Roll back")
    ui.confirm("Roll back")
    expect(ui.page.get_by_text("busybox:newer", exact=True)).to_be_hidden()


def actions(ui: Dashboard) -> None:
    ui.open("#/services/svc_web")
    click(ui, "Scale")
    ui.dialog.get_by_label("Replicas").fill("3")
    ui.confirm("Scale")
    expect(ui.page.get_by_text("Healthy", exact=True)).to_have_count(3)
    click(ui, "Restart")
    ui.confirm("Restart")
    expect(ui.page.get_by_text("Replaced by an update")).to_have_count(3)
    expect(ui.page.get_by_text("Healthy", exact=True)).to_have_count(3)
    click(ui, "Show checks")
    expect(ui.dialog).to_contain_text(MARKUP)
    ui.confirm("Close dialog")


def configuration(ui: Dashboard) -> None:
    ui.open("#/services/svc_web/configuration")
    click(ui, "Reveal GREETING")
    assert "sesame" not in ui.page.content()
    click(ui, "Reveal PASSWORD")
    expect(ui.page.get_by_text("open=sesame")).to_be_visible()
    ui.check("service-configuration")


def logs(ui: Dashboard) -> None:
    ui.open("#/services/svc_web/logs")
    log = ui.page.get_by_role("log", name="Log")
    expect(log.locator(".text-bad").first).to_have_text("tick")
    times = log.locator("time").evaluate_all("all => all.map((it) => it.title)")
    assert times == sorted(times), times
    ui.check("service-logs")
    search = ui.page.get_by_label("Search logs")
    search.fill("tick (A+")
    expect(log.locator("mark").first).to_have_text("tick (a+")
    search.fill(MARKUP)
    expect(log).to_contain_text("svc_web.1")
    ui.page.get_by_label("Task", exact=True).select_option("svc_web.3")
    expect(log.locator("mark")).to_have_count(2)
    # A tab that becomes visible again reconnects without repeating lines.
    for is_visible in [False, True]:
        with_value = "async (value) => { (await import('/lib/live.js')).isVisible.value = value; }"
        ui.page.evaluate(with_value, is_visible)
        ui.page.wait_for_timeout(600)
    expect(log.locator("mark")).to_have_count(2)
    lines = download(ui)
    assert any(line.endswith("Z svc_web.3 tick (a+b)") for line in lines), lines
    assert lines == sorted(lines, key=lambda line: line.split()[0])


def long_log(ui: Dashboard) -> None:
    ui.open("#/services/svc_db/logs")
    rows = ui.page.locator(".log-text")
    expect(rows.last).to_have_text("6000")
    expect(ui.page.get_by_text(re.compile("^5,?000 lines. Download"))).to_be_visible()
    click(ui, "Show earlier lines")
    expect(rows).to_have_count(600)
    expect(ui.page.get_by_label("Follow")).not_to_be_checked()
    assert [line.split()[-1] for line in download(ui)[:6000]] == [str(number + 1) for number in range(6000)]


def open_shell(ui: Dashboard, task: int) -> Locator:
    ui.page.get_by_label("Task", exact=True).select_option(index=task)
    click(ui, "Open a shell")
    screen = ui.page.get_by_role("log", name="Terminal")
    expect(screen).to_have_text(re.compile(r"^[^#]*/ #\s*$"))
    return screen


def terminals(ui: Dashboard) -> None:
    ui.open("#/services/svc_web/terminal")
    keyboard = ui.page.keyboard
    assert not ui.page.evaluate("performance.getEntriesByName(location.origin + '/vendor/wterm.wasm').length")
    for task in range(3):
        screen = open_shell(ui, task)
        keyboard.insert_text("echo '<i>'$((6 * 7))'</i>'; busybox nc -l -p 777\n")
        expect(screen).to_contain_text("<i>42</i>")
    screen = open_shell(ui, 2)
    keyboard.insert_text("while busybox pgrep -f 'nc -l -p 77[7]'; do :; done; echo hung' 'up\n")
    expect(screen).to_contain_text("hung up")
    keyboard.press("Shift+Tab")
    expect(screen).to_be_focused()


def phone_keys(ui: Dashboard) -> None:
    keyboard = ui.page.keyboard
    ui.resize(PHONE)
    screen = open_shell(ui, 0)
    keyboard.insert_text("busybox vi /note\n")
    expect(screen).to_contain_text("- /note")
    keyboard.type("iberry")
    click(ui, "Left")
    keyboard.type("-")
    click(ui, "Esc")
    expect(screen).to_contain_text("- /note [Modified]")
    keyboard.type(":wq\n")
    expect(screen).not_to_contain_text("[Modified]")
    keyboard.insert_text("busybox seq 40; busybox tr a-z A-Z </no")
    click(ui, "Tab")
    keyboard.press("Enter")
    expect(screen).to_contain_text(re.compile(r"BERR-Y\s*/ #"))
    click(ui, "Ctrl")
    keyboard.type("d")
    expect(ui.page.get_by_text("The shell has exited.")).to_be_visible()
    ui.check("service-terminal")
    ui.resize(DESKTOP)


def charts(ui: Dashboard) -> None:
    ui.open("#/services/svc_web")
    expect(ui.page.get_by_text("svc_web is running normally: 3 of 3 tasks.")).to_be_visible()
    expect(ui.page.get_by_role("figure", name="Memory")).to_contain_text(re.compile(r"Peak [1-9][\d.]* [kKM]i?B"))
    ui.check("service")
