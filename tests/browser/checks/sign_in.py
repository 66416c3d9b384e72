"""The first visit, signing in and out, sessions and the admin password."""

from harness import Dashboard, expect

FIREFOX = "Mozilla/5.0 (Android 14; Mobile; rv:128.0) Gecko/128.0 Firefox/128.0"


def first_visit(ui: Dashboard) -> None:
    page = ui.page
    page.goto(ui.address)
    expect(page.locator(".welcome.ready h1")).to_have_text("Welcome to Bramble")
    ui.check("first-password")
    page.get_by_label("Admin password").fill(ui.password)
    page.get_by_label("Confirm password").fill("open barley")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_have_text("The passwords do not match.")
    page.get_by_label("Confirm password").fill(ui.password)
    page.get_by_role("button", name="Set password").click()
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()


def run(ui: Dashboard) -> None:
    with ui.visitor(user_agent=FIREFOX) as phone:
        follow_deep_link(phone)
        revoke_session(ui, phone)
        submit(phone, ui.password)
        sign_out(ui, phone)
        submit(phone, ui.password)
        change_password(ui, phone)
        submit(phone, ui.password)
        sign_out_offline(phone)
    look_without_scripts(ui)


def submit(ui: Dashboard, password: str) -> None:
    form = ui.page.locator(".ready #sign-in")
    form.get_by_label("Admin password").fill(password)
    form.get_by_role("button").click()


def follow_deep_link(phone: Dashboard) -> None:
    page = phone.page
    page.goto(f"{phone.address}/#/settings/access")
    submit(phone, "open barley")
    expect(page.get_by_role("alert")).to_have_text("Incorrect admin password.")
    phone.check("sign-in")
    held = []
    page.route("**/sign-in", lambda route: held.append(route))
    submit(phone, phone.password)
    expect(page.get_by_role("button", name="Signing in")).to_be_disabled()
    expect(page.get_by_role("alert")).to_be_hidden()
    phone.wait("the request is sent", lambda: held)
    held[0].continue_()
    expect(page.get_by_role("row").filter(has_text="This browser")).to_contain_text("Firefox on Android")
    page.unroute("**/sign-in")


def revoke_session(ui: Dashboard, phone: Dashboard) -> None:
    ui.open("#/settings/access")
    row = ui.page.get_by_role("row").filter(has_text="Firefox on Android").first
    expect(row).to_contain_text("10.67.0.")
    ui.check("settings-sessions")
    row.get_by_role("button", name="Sign out").click()
    ui.confirm("Sign out")
    expect(phone.page.locator("#sign-in")).to_contain_text("Your session has ended")


def sign_out(ui: Dashboard, phone: Dashboard) -> None:
    expect(phone.page.get_by_text("This browser")).to_be_visible()
    session = phone.api("GET", "/dashboard/session")["id"]
    phone.page.get_by_role("button", name="Sign out").first.click()
    expect(phone.page.locator(".ready #sign-in")).to_be_visible()
    expect(phone.page.get_by_role("alert")).to_be_hidden()
    assert session not in [it["id"] for it in ui.api("GET", "/bramble/accesses")]


def change_password(ui: Dashboard, phone: Dashboard) -> None:
    """Sets the same password again, because later checks need it."""
    expect(phone.page.get_by_text("This browser")).to_be_visible()
    ui.page.get_by_role("button", name="Change password").click()
    ui.dialog.get_by_label("Current password").fill("open barley")
    ui.dialog.get_by_label("New password", exact=True).fill(ui.password)
    ui.dialog.get_by_label("Confirm new password").fill(ui.password)
    ui.page.keyboard.press("Enter")
    expect(ui.dialog).to_contain_text("Incorrect admin password")
    ui.check("settings-password")
    ui.dialog.get_by_label("Current password").fill(ui.password)
    ui.confirm("Change password")
    expect(phone.page.locator("#sign-in")).to_contain_text("Your session has ended")
    expect(ui.page.get_by_text("Firefox on Android")).to_have_count(0)
    expect(ui.page.get_by_text("This browser")).to_be_visible()


def sign_out_offline(phone: Dashboard) -> None:
    expect(phone.page.get_by_text("This browser")).to_be_visible()
    phone.page.route("**/api/bramble/accesses/*", lambda route: route.abort())
    phone.page.get_by_role("button", name="Sign out").first.click()
    expect(phone.page.locator("#sign-in")).to_contain_text("the cluster did not confirm it")


def look_without_scripts(ui: Dashboard) -> None:
    with ui.visitor(java_script_enabled=False) as plain:
        plain.page.goto(ui.address)
        plain.page.locator("#sign-in").get_by_label("Admin password").fill(ui.password)
        plain.page.keyboard.press("Enter")
        expect(plain.page.get_by_role("row").filter(has_text="board1")).to_contain_text("ready")
        plain.screenshot("without-scripts")
