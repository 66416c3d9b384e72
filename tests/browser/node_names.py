"""Rejects, approves, renames and resets a node."""

from harness import Dashboard, expect, launch


def approve(ui: Dashboard) -> None:
    page = ui.page
    ui.open("#/nodes")
    expect(page.get_by_text("wants to join")).to_have_count(2)
    ui.check("pending-nodes")
    request = page.get_by_role("group", name="Request from 10.67.0.2")
    request.get_by_role("button", name="Blink").click()
    expect(page.get_by_text("will flicker")).to_be_visible()
    request.get_by_role("button", name="Reject").click()
    expect(request).to_have_count(0)
    page.get_by_text("Rejected nodes (1)").click()
    page.get_by_role("button", name="Undo rejection").click()
    request.get_by_label("Name (optional)").fill("attic")
    request.get_by_role("button", name="Approve").click()
    page.get_by_role("link", name="attic", exact=True).click()


def rename_and_reset(ui: Dashboard) -> None:
    ui.menu("Actions for attic", "Rename")
    ui.dialog.get_by_role("textbox").fill("shed")
    ui.confirm("Rename")
    ui.menu("Actions for shed", "Reset")
    ui.dialog.get_by_role("textbox").fill("shed")
    ui.check("node-reset")
    ui.confirm("Reset")
    expect(ui.page.get_by_text("board2 wants to join")).to_be_visible()


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        approve(dashboard)
        rename_and_reset(dashboard)
