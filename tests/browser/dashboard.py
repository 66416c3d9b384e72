"""The dashboard in a real browser, as a person uses it.

ADDRESS is a board's page, CUT a command that pulls the cable of the board whose number is added to it,
AXE the file of axe-core, PICTURES a folder for a person to look at.
"""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

from playwright.sync_api import Page, expect, sync_playwright

ADDRESS = os.environ["ADDRESS"]
PASSWORD = "open sesame"
COMPOSE = """
services:
  hello:
    image: busybox
    command: sh -c 'echo "good <b>morning</b>"; busybox httpd -f -p 80'
    healthcheck: {test: [CMD, busybox, "true"], interval: 1s}
    stop_grace_period: 1s
    ports: ["8080:80"]
    deploy:
      replicas: 2
"""
# How many milliseconds pass from the entry that moves a task until the screen says so. All have one clock here.
WATCH = """async () => {
  const { tasks } = await import('/state.js');
  new MutationObserver(() => {
    if (!document.body.textContent.includes('is unreachable')) return;
    window.delay ??= Date.now() - Math.max(...tasks().map((task) => task.created_at));
  }).observe(document.body, { childList: true, subtree: true });
}"""
# Drops the live view's data without closing its connection, as a pulled cable does.
SILENCE = """{
  const original = fetch;
  window.fetch = async (...request) => {
    const response = await original(...request);
    if (!response.url.endsWith('/live')) return response;
    const transform = (chunk, output) => window.isSilent || output.enqueue(chunk);
    return new Response(response.body.pipeThrough(new TransformStream({ transform })));
  };
}"""


def main():
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=shutil.which("chromium"),
            args=["--disable-gpu", "--disable-background-networking", "--disable-component-update"],
        )
        page = browser.new_context(ignore_https_errors=True, viewport={"width": 1280, "height": 900}).new_page()
        page.set_default_timeout(60_000)
        expect.set_options(timeout=60_000)
        page.on("dialog", lambda dialog: dialog.accept())
        faults, answers = [], []
        page.on("response", lambda answer: answers.append(answer))
        page.on("pageerror", lambda error: faults.append(str(error)))
        page.on("console", lambda said: faults.append(said.text) if said.type == "error" else None)
        sign_in(page)
        # Browsers log a refused password as one.
        faults.clear()
        let_boards_in(page)
        expect(page.get_by_text("No services yet.")).to_be_visible()
        deploy(page)
        look_at_service(page)
        use_terminals(page)
        look_at_charts(page)
        weigh(answers)
        assert not faults, faults
        look_without_scripts(browser)
        lose_a_board(page)
        look_everywhere(page)
        show_problems(page)
        sign_out(page)
        browser.close()


def picture(page, name):
    """For a person to look at; and what screen readers and keyboards would miss."""
    page.screenshot(path=Path(os.environ["PICTURES"]) / f"{name}.png", full_page=True)
    page.evaluate(Path(os.environ["AXE"]).read_text())
    violations = page.evaluate("axe.run().then(({violations}) => violations.map(it => [it.id, it.nodes[0].html]))")
    assert not violations, (name, violations)


def sign_in(page):
    page.goto(ADDRESS)
    page.fill("input[name=password]", PASSWORD)
    page.fill("input[name=again]", PASSWORD)
    picture(page, "first-password")
    with page.expect_navigation():
        page.get_by_text("Set password").click()
    form = page.locator("#sign-in")
    form.get_by_label("password").fill("open barley")
    form.get_by_role("button").click()
    expect(form.get_by_role("alert")).to_have_text("incorrect admin password")
    form.get_by_label("password").fill(PASSWORD)
    picture(page, "sign-in")
    form.get_by_role("button").click()


def let_boards_in(page):
    expect(page.get_by_text("wants to join")).to_have_count(2)
    expect(page.locator(".board")).to_have_count(1)
    picture(page, "wants-to-join")
    for name in ["board2", "board3"]:
        page.get_by_role("button", name=f"Approve {name}").click()
    expect(page.locator(".board:not(.away)", has_text="manager")).to_have_count(2)
    expect(page.get_by_text("wants to join")).to_have_count(0)


def deploy(page):
    page.get_by_role("link", name="Deploy").click()
    file = {"name": "greeting.yaml", "mimeType": "text/yaml", "buffer": COMPOSE.encode()}
    page.set_input_files("input[type=file]", file)
    page.get_by_role("button", name="Preview changes").click()
    expect(page.get_by_text("greeting_hello will be created")).to_be_visible()
    picture(page, "deploy")
    page.get_by_role("button", name="Deploy").click()
    page.get_by_role("link", name="View services").click()
    expect(page.locator(".tasks a.running")).to_have_count(2)


def look_at_service(page):
    page.get_by_role("cell").get_by_role("link", name="greeting_hello").click()
    expect(page.get_by_role("log", name="Log")).to_contain_text("good <b>morning</b>")
    page.get_by_role("button", name="Scale up").click()
    expect(page.get_by_text("3 of 3")).to_be_visible()
    page.get_by_role("button", name="Why?").click()
    expect(page.get_by_text("greeting_hello is running normally: 3 of 3 tasks.")).to_be_visible()
    expect(page.get_by_text("· healthy")).to_have_count(3)
    page.get_by_label("Image").fill("busybox:newer")
    page.get_by_role("button", name="Update").click()
    expect(page.get_by_text("was updated on")).to_have_count(3)
    expect(page.get_by_text("· healthy")).to_have_count(3)


def open_shell(page, task):
    """Its screen, and how to type a line."""
    page.get_by_label("Task").select_option(index=task)
    page.get_by_role("button", name="Open a shell").click()
    screen = page.get_by_role("log", name="Terminal")
    expect(screen).to_have_text(re.compile(r"^[^#]*/ #\s*$"))
    return screen, lambda line: page.keyboard.type(line + "\n")


def use_terminals(page):
    # One on each board.
    for task in range(3):
        screen, type_line = open_shell(page, task)
        type_line("echo '<i>'$((6 * 7))'</i>'; sleep 777")
        expect(screen).to_contain_text("<i>42</i>")
    screen, type_line = open_shell(page, 2)
    type_line("while busybox pidof sleep; do :; done; echo hung' 'up")
    expect(screen).to_contain_text("hung up")
    type_line("busybox vi /tmp/note")
    expect(screen).to_contain_text("- /tmp/note")
    page.keyboard.type("iberry")
    page.keyboard.press("ArrowLeft")
    page.keyboard.type("-")
    page.keyboard.press("Escape")
    expect(screen).to_contain_text("- /tmp/note [Modified]")
    type_line(":wq")
    expect(screen).not_to_contain_text("[Modified]")
    type_line("busybox seq 40; busybox ls --color /; busybox tr a-z A-Z </tmp/note")
    expect(screen).to_contain_text("BERR-Y")
    picture(page, "service")
    page.keyboard.press("Shift+Tab")
    expect(screen).to_be_focused()


def look_at_charts(page):
    page.get_by_role("link", name="Bramble").click()
    page.get_by_role("link", name="board2").first.click()
    memory = page.locator(".readings > div", has_text="Memory")
    memory.locator(".u-over").hover()
    expect(memory).to_have_text(re.compile(r"Memory \d\d:\d\d:\d\d.*B"))
    picture(page, "charts")


def weigh(answers):
    """The page and its files, each once, as they were sent. By now the browser has needed them all."""
    files = [it for it in answers if "/api/" not in it.url and it.request.method == "GET"]
    sent = sum({it.url: int(it.headers.get("content-length", 0)) for it in reversed(files)}.values())
    assert sent > 50_000, sent
    (Path(os.environ["PICTURES"]) / "bytes.txt").write_text(f"{sent}\n")


def look_without_scripts(browser):
    page = browser.new_page(ignore_https_errors=True, java_script_enabled=False)
    page.goto(ADDRESS)
    for password, rows in [("open barley", 0), (PASSWORD, 6)]:
        page.locator("#sign-in").get_by_label("password").fill(password)
        page.get_by_role("button", name="Open the dashboard").click()
        page.wait_for_load_state()
        expect(page.get_by_role("row")).to_have_count(rows)
    expect(page.get_by_role("row", name="greeting_hello 3 3")).to_be_visible()
    page.close()


def lose_a_board(page):
    """The one that shows the page and the one that leads stay."""
    page.get_by_role("link", name="Bramble").click()
    lost = page.locator(".board", has_not_text="leader").filter(has=page.locator(".tasks a"))
    name = lost.filter(has_not_text="board1").first.get_by_role("heading").inner_text()
    page.evaluate(WATCH)
    subprocess.run([*shlex.split(os.environ["CUT"]), name.removeprefix("board")], check=True)
    expect(page.locator(".board.away")).to_contain_text(f"{name}")
    expect(page.get_by_text(re.compile(f"moved from {name} to board.: {name} is unreachable")).first).to_be_visible()
    expect(page.locator(".board:not(.away) .tasks a.running")).to_have_count(3)
    print(page.evaluate("delay"))
    picture(page, "shelf")


def look_everywhere(page):
    page.set_viewport_size({"width": 390, "height": 800})
    page.emulate_media(color_scheme="dark")
    picture(page, "phone")
    for link in ["board1", "Credentials"]:
        page.get_by_role("link", name=link).first.click()
        expect(page.get_by_role("heading", level=2).first).to_be_visible()
        if link == "board1":
            page.get_by_role("button", name="What if this node is lost?").click()
            expect(page.get_by_text(re.compile("^Without board1 "))).to_be_visible()
        page.wait_for_timeout(500)
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), link
        picture(page, link.lower())
        page.get_by_role("link", name="Bramble").click()


def show_problems(page: Page) -> None:
    other = page.context.new_page()
    other.add_init_script(SILENCE)
    other.goto(ADDRESS)
    container = {"Image": "busybox", "Command": ["busybox", "sh", "-c", "exit 3"]}
    # The browser runs on node 1, and aborts its requests when network interfaces come and go there.
    placement = {"Constraints": ["node.hostname != board1"]}
    task = {"ContainerSpec": container, "Placement": placement, "RestartPolicy": {"Delay": 500_000_000}}
    spec = {"Name": "loop", "TaskTemplate": task}
    other.evaluate("body => import('/state.js').then(it => it.ask('/services/create', {method: 'POST', body}))", spec)
    expect(other.locator("header.top")).to_contain_text("loop in a crash loop")
    expect(other.get_by_text("last exit code 3")).to_be_visible()
    other.evaluate("window.isSilent = true")
    expect(other.get_by_text("Connection lost.")).to_be_visible()
    other.evaluate("window.isSilent = false")
    expect(other.get_by_text("Connection lost.")).to_be_hidden()
    other.close()


def sign_out(page):
    token = page.evaluate("localStorage.getItem('bramble-token')")
    # Another tab has a stream and a terminal open, and does not give up by itself.
    other = page.context.new_page()
    other.goto(ADDRESS)
    other.get_by_role("cell").get_by_role("link", name="greeting_hello").click()
    open_shell(other, 0)
    other.route("**/live", lambda route: route.abort())
    page.get_by_role("button", name="Sign out").click()
    expect(other.get_by_text("The shell has exited.")).to_be_visible()
    expect(other.get_by_text("Retrying")).to_be_visible()
    expect(page.locator("#sign-in")).to_be_visible()
    status = "fetch('/api/nodes', {headers: {authorization: `Bearer ${token}`}}).then(it => it.status)"
    assert page.evaluate(f"token => {status}", token) == 401


main()
